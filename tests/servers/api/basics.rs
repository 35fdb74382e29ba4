//! The basic operations, which `Locker` and `LocalLocker` perform alike.

use std::time::Duration;

use quorlock::{AcquireError, Builder, LocalLocker, Locker, testing::Servers};
use test_support::{
    connected_by, eventually, is_ready, labelled, ms, on_all, pttl, secs, unhurried, values,
};

fn builder() -> Builder {
    unhurried().linger(secs(60))
}

/// Defines each test once for each locker. `connect` returns the locker under test.
macro_rules! for_both_lockers {
    ($($test:item)*) => {
        mod local {
            use super::*;
            fn connect(servers: &Servers) -> LocalLocker {
                connected_by(builder(), servers)
            }
            $($test)*
        }

        mod shared {
            use super::*;
            fn connect(servers: &Servers) -> Locker {
                let locker = builder().nodes(servers.tcp_urls()).connect().unwrap();
                eventually("all are connected", || is_ready(&locker));
                locker
            }
            $($test)*
        }
    };
}

for_both_lockers!(
    #[test]
    fn acquire_extend_release() {
        let servers = Servers::start(5).unwrap();
        let locker = connect(&servers);
        let guard = locker.lock("orders/42").ttl(secs(50)).try_acquire().unwrap();
        assert!(guard.is_valid());
        assert!(guard.validity() <= secs(50) - ms(502) && guard.validity() > secs(40));
        assert_eq!(guard.attempt().quorum(), 3);
        assert!(guard.attempt().granted() >= 3);
        let value = labelled(guard.token());
        eventually("every node has it", || {
            values(&servers, "orders/42") == vec![Some(value.clone()); 5]
        });
        assert!(locker.lock("orders/42").try_acquire().unwrap_err().is_contended());

        let validity = guard.extend(secs(100)).unwrap();
        assert!(validity > secs(90) && validity <= secs(100) - ms(1002));
        eventually("every key lives longer", || {
            servers.iter().all(|server| (50_001..=100_000).contains(&pttl(server, "orders/42")))
        });

        guard.release().unwrap();
        assert_eq!(locker.flush(secs(60)), 0);
        assert_eq!(values(&servers, "orders/42"), vec![None; 5]);
    }

    /// Covers fault I4.
    ///
    /// A timeout limits only the wait for other holders, so zero allows one attempt.
    #[test]
    fn held_lock_refuses_a_single_attempt() {
        for nodes in [1, 3] {
            let servers = Servers::start(nodes).unwrap();
            let locker = connect(&servers);
            let request = locker.lock("r").ttl(secs(60)).timeout(Duration::ZERO);
            let guard = request.clone().acquire().unwrap();
            assert!(matches!(request.acquire(), Err(AcquireError::Contended(_))));
            assert!(locker.lock("r").try_acquire().unwrap_err().is_contended());
            guard.release().unwrap();
            assert!(locker.lock("r").try_acquire().is_ok());
        }
    }

    #[test]
    fn drop_releases_without_waiting_for_replies() {
        let servers = Servers::start(3).unwrap();
        let locker = connect(&servers);
        let guard = locker.lock("r").ttl(secs(600)).try_acquire().unwrap();
        for server in servers.iter() {
            server.pause().unwrap();
        }
        drop(guard); // Returns although no server can reply.
        for server in servers.iter() {
            server.resume().unwrap();
        }
        eventually("the release arrives", || values(&servers, "r") == [None, None, None]);
    }

    #[test]
    fn guard_outlives_its_locker() {
        let servers = Servers::start(3).unwrap();
        let [dropped, released] = ["dropped", "released"].map(|resource| {
            let guard = connect(&servers).lock(resource).try_acquire().unwrap();
            guard.extend(secs(600)).unwrap();
            guard
        });
        drop(dropped);
        eventually("the release arrives", || values(&servers, "dropped") == [None, None, None]);
        released.release().unwrap();
        assert_eq!(values(&servers, "released"), [None, None, None]);
    }

    #[test]
    fn key_stays_for_the_minimum_hold() {
        let servers = Servers::start(3).unwrap();
        let locker = connect(&servers);
        for is_dropped in [true, false] {
            let mut guard = locker.lock("r").ttl(secs(10)).try_acquire().unwrap();
            guard.at_least(secs(60)).unwrap();
            if is_dropped {
                drop(guard);
            } else {
                guard.release().unwrap();
            }
            assert_eq!(locker.flush(secs(60)), 0);
            assert!(servers.iter().all(|server| (10_001..=60_000).contains(&pttl(server, "r"))));
            on_all(&servers, &["DEL", "r"]);
        }
    }
);
