//! Runs the web service until it receives `SIGTERM`.
//!
//! ```console
//! $ cargo run -- redis://10.0.0.1 redis://10.0.0.2 redis://10.0.0.3    # no URLs: local servers
//! listening on 127.0.0.1:3000
//! $ curl -X POST 127.0.0.1:3000/orders/42/ship
//! order 42 is shipped
//! ```
//!
//! Kubernetes kills a pod `terminationGracePeriodSeconds` after its termination starts. That period
//! must cover the `preStop` sleep, during which traffic moves away from this instance, and the
//! shutdown in `serve`: up to 20 s to finish requests and 2 s to release locks.
//!
//! ```yaml
//! spec:
//!   terminationGracePeriodSeconds: 30
//!   containers:
//!     - name: service
//!       # Do not start it through a shell, which would not forward the signal.
//!       command: [/service, "redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]
//!       env: [{name: ADDRESS, value: "0.0.0.0:3000"}]
//!       lifecycle:
//!         preStop:
//!           sleep: {seconds: 5}
//! ```

use std::{env, time::Duration};

use quorlock::{Locker, testing::Servers};
use service::{Result, web};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};

#[tokio::main]
async fn main() -> Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let nodes: Vec<_> = env::args().skip(1).collect();
    let servers = if nodes.is_empty() { Some(Servers::start(3)?) } else { None };
    let locker = Locker::connect_async(servers.as_ref().map_or(nodes, Servers::tcp_urls)).await?;
    let address = env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    web::serve(listener, locker, Duration::from_secs(20), terminated.recv()).await
}
