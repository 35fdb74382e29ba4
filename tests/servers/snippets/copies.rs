//! Copies of the Rust snippets that no doctest runs. Programs are run, and fragments are compiled.
#![allow(dead_code, unused_qualifications, unused_variables)] // for the fragments
#![deny(let_underscore_drop, unused_must_use)]

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[rustfmt::skip]
mod readme {
    use quorlock::Locker;

    fn main() {
        if let Err(error) = run() {
            eprintln!("error: {error}");
            std::process::exit(1);
        }
    }

    fn run() -> Result<(), quorlock::Error> {
        // To survive a failed server, list three or five independent ones.
        let locker = Locker::connect([crate::snippets::node()])?;

        // Waits while another client holds the lock, by default for up to 45 s.
        let guard = locker.lock("orders/42").acquire()?;

        // Releases the lock afterwards, and fails if it was lost meanwhile.
        guard.run_blocking(|_lost| {
            println!("locked"); // Long work should stop once `_lost.is_lost()`.
        })?;
        Ok(())
    }

    #[test]
    fn runs() {
        run().unwrap();
    }
}

/// `docs/migration.md` describes this service in prose.
#[rustfmt::skip]
mod ported_service {
    use std::time::Duration;

    use quorlock::{Error, KeepAlive, Locker};

    /// Creates the one locker of the process. Give each handler a clone.
    fn start(url: &str) -> Result<Locker, Error> {
        // The old TTL of 180 s becomes the limit. The TTL keeps its default of 15 s.
        let keep_alive = KeepAlive::default().at_most(Duration::from_secs(180));
        Ok(Locker::builder().node(url).keep_alive(keep_alive).connect_lazily()?)
    }

    /// Runs `work` under the order's lock, and returns an HTTP status.
    async fn handle(locker: Locker, order: u64, work: impl Future<Output = ()>) -> u16 {
        let request = locker.lock(format!("orders/{order}")).timeout(Duration::from_secs(1));
        match request.await {
            Ok(guard) => match guard.run(work).await {
                Ok(()) => 200,
                Err(_) => 500, // The lock was lost, and the work cancelled.
            },
            Err(error) if error.is_contended() => 409,
            Err(error) if error.is_unavailable() => 503,
            Err(_) => 500,
        }
    }

    /// Waits for the releases. Call this after the last handler has returned.
    async fn shut_down(locker: Locker) -> Result<(), Error> {
        Ok(locker.close_async(Duration::from_secs(5)).await?)
    }

    #[test]
    fn keeps_its_lock_and_resumes_after_a_restart() {
        use quorlock::testing::{Data, Server};
        use test_support::{block_on, eventually, features::reports_clock, is_ready, ms};

        let mut server = Server::builder().persistent(true).start().unwrap();
        let has_clock = reports_clock(&server);
        let locker = start(&format!("{}?node_timeout=5s&startup_quarantine=false", server.tcp_url())).unwrap();
        eventually("the locker is connected", || is_ready(&locker));
        let status = |order| block_on(handle(locker.clone(), order, async {}));
        let long_work = async {
            assert_eq!([status(1), status(2)], [409, 200]);
            server.terminate().unwrap();
            assert_eq!(status(3), 503);
            server.restart(Data::Keep).unwrap();
            eventually("the locker has reconnected", || is_ready(&locker));
            // The TTL, the drift allowance, the restart's second, and Redis 5's lagging uptime.
            let longest = ms(15_000 + 152 + 1000 + if has_clock { 0 } else { 150 });
            let stays_away = locker.stats().unwrap().nodes[0].stays_away.unwrap();
            assert!(stays_away <= longest, "{stays_away:?}");
            assert_eq!(status(3), 503);
            eventually("the quarantine ends", || status(3) == 200);
        };
        assert_eq!(block_on(handle(locker.clone(), 1, long_work)), 200);
        block_on(shut_down(locker)).unwrap();
        assert_eq!(server.get("orders/1").unwrap(), None);
    }
}

#[rustfmt::skip]
#[cfg(feature = "serde")]
fn settings() -> Outcome {
    let file: toml::Table = std::fs::read_to_string("/etc/quorlock.toml")?.parse()?;
    let settings: quorlock::Settings = file["group"]["locks"].clone().try_into()?;
    let locker = quorlock::Builder::from(settings).connect()?;
    Ok(())
}
