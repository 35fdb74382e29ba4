//! A web server whose handlers take locks. It copes with clients that disconnect, and shuts down
//! gracefully.

use std::{future::Future, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::post,
};
use quorlock::Locker;
use tokio::{net::TcpListener, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::Result;

#[derive(Clone)]
struct Service {
    locker: Locker,
    /// The shipments in progress, including those whose client has disconnected.
    shipments: TaskTracker,
}

/// Serves requests until `stop` completes. Then stops accepting requests, gives those in progress
/// up to `grace` to finish, and releases all locks.
pub async fn serve(
    listener: TcpListener,
    locker: Locker,
    grace: Duration,
    stop: impl Future,
) -> Result<()> {
    let shipments = TaskTracker::new();
    let service = Service { locker: locker.clone(), shipments: shipments.clone() };
    let app = Router::new().route("/orders/{id}/ship", post(ship)).with_state(service);
    let stopping = CancellationToken::new();
    let server =
        axum::serve(listener, app).with_graceful_shutdown(stopping.clone().cancelled_owned());
    let server = tokio::spawn(server.into_future());

    stop.await;
    stopping.cancel();
    shipments.close();
    let done = async { (server.await, shipments.wait().await).0 };
    match timeout(grace, done).await {
        Ok(served) => served??,
        Err(_) => eprintln!("cancelling the orders that outlasted the grace period"),
    }
    // After half of its timeout, closing cancels any work that still runs under a lock.
    Ok(locker.close_async(Duration::from_secs(2)).await?)
}

/// Ships an order under its lock.
///
/// axum drops this future if the client disconnects. If it is still waiting for the lock, that
/// removes it from the queue.
async fn ship(State(service): State<Service>, Path(id): Path<String>) -> (StatusCode, String) {
    let request = service.locker.lock(format!("orders/{id}")).timeout(LOCK_TIMEOUT);
    let guard = match request.await {
        Ok(guard) => guard,
        Err(error) => return (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    };
    // A shipment must finish even if the client disconnects, so it runs in its own task, which owns
    // the guard.
    let shipment = service.shipments.spawn(guard.run(hand_to_carrier(id)));
    match shipment.await {
        Ok(Ok(receipt)) => (StatusCode::OK, receipt),
        Ok(Err(lost)) => (StatusCode::INTERNAL_SERVER_ERROR, lost.to_string()),
        Err(panic) => (StatusCode::INTERNAL_SERVER_ERROR, panic.to_string()),
    }
}

/// Stands in for slow work.
async fn hand_to_carrier(id: String) -> String {
    println!("order {id} is on its way");
    tokio::time::sleep(Duration::from_secs(1)).await;
    println!("order {id} is shipped");
    format!("order {id} is shipped\n")
}

/// The time to wait for a lock. It is shorter than the shutdown grace period, so a request that is
/// waiting at shutdown still gets a response.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
