//! Other data under a lock's key keeps the resource from being locked, and is no failure of a node.

use quorlock::{
    AcquireError, ExtendError, Fencing, KeyState, LostReason, ReleaseError, testing::Servers,
};
use test_support::{block_on, ms, on_all, patient_shared, secs, unhurried};

#[test]
fn try_on_a_key_of_another_type_is_contended_for_every_kind() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    ["r", "s:0"].iter().for_each(|key| on_all(&servers, &["HSET", key, "a", "b"]));
    let mut requests = vec![locker.semaphore("r", 2)];
    for fencing in [Fencing::Off, Fencing::Confirmed] {
        let (plain, several) = (locker.lock("r"), locker.lock_all(["free", "r"]));
        let kinds = [plain.clone().shared(), plain, several, locker.slots("s", 1)];
        requests.extend(kinds.map(|request| request.fencing(fencing)));
    }
    for request in requests {
        let error = request.clone().try_acquire().unwrap_err();
        assert!(matches!(error, AcquireError::Contended(_)), "{request:?}: {error}");
    }
    assert_eq!(locker.stats().unwrap().nodes[0].errors, 0);
}

/// The second caller of each pair waits in the local queue.
#[test]
fn wait_names_a_key_without_expiry_for_every_kind() {
    let servers = Servers::start(3).unwrap();
    for has_queue in [true, false] {
        let locker = unhurried().nodes(servers.tcp_urls()).wait_queue(has_queue).connect().unwrap();
        for write in [&["HSET", "r:0", "a", "b"][..], &["SET", "r:0", "data"]] {
            on_all(&servers[..2], write);
            let plain = locker.lock("r:0");
            let kinds = [
                plain.clone().shared(),
                plain.clone().fencing(Fencing::Confirmed),
                locker.lock_all(["free", "r:0"]),
                locker.semaphore("r:0", 2),
                locker.slots("r", 1),
                plain.clone(),
            ];
            for request in kinds {
                let pair = [(); 2].map(|()| request.clone().timeout(ms(500)).acquire_async());
                for acquire in pair {
                    let error = block_on(acquire).unwrap_err();
                    assert!(error.is_unavailable(), "{request:?}: {error}");
                    assert!(error.to_string().contains("holds other data"), "{error}");
                }
            }
            on_all(&servers[..2], &["PEXPIRE", "r:0", "600000"]);
            let error = plain.timeout(ms(500)).acquire().unwrap_err();
            assert!(error.is_contended(), "{error}");
            on_all(&servers, &["DEL", "r:0"]);
        }
    }
}

#[test]
fn counter_of_another_type_is_named_to_a_reader() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    on_all(&servers, &["RPUSH", "r:fencing-counter", "x"]);
    let error = locker.lock("r").shared().fencing(Fencing::Confirmed).try_acquire().unwrap_err();
    assert!(error.to_string().contains("if a counter has the wrong type, delete it"), "{error}");
}

#[test]
fn lock_whose_key_was_replaced_is_lost() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    for request in [locker.lock("r"), locker.lock("r").shared(), locker.semaphore("r", 2)] {
        let guard = request.clone().ttl(secs(600)).try_acquire().unwrap();
        on_all(&servers, &["DEL", "r"]);
        on_all(&servers, &["HSET", "r", "a", "b"]);
        let error = request.adopt(guard.token()).unwrap_err();
        assert!(matches!(error, AcquireError::NotHeld(_)), "{error}");
        let error = guard.extend(secs(600)).unwrap_err();
        assert!(matches!(error, ExtendError::Lost(_)), "{error}");
        assert_eq!(guard.lost_signal().reason(), Some(LostReason::Refused));
        let error = guard.release().unwrap_err();
        assert!(matches!(error, ReleaseError::NotHeld(_)), "{error}");
        on_all(&servers, &["DEL", "r"]);
    }
}

#[test]
fn slot_is_released_by_token_beside_other_data() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    on_all(&servers, &["HSET", "s:0", "a", "b"]);
    let token = locker.slots("s", 2).try_acquire().unwrap().into_token();
    locker.slots("s", 2).release(&token).unwrap();
    assert_eq!(servers[0].get("s:1").unwrap(), None);
}

#[test]
fn huge_string_is_not_a_lock_and_is_watched_until_it_is_gone() {
    let servers = Servers::start(1).unwrap();
    on_all(&servers, &["SETRANGE", "r", "2000000", "x"]);
    let builder = unhurried().nodes(servers.tcp_urls());
    let nodes = builder.clone().status("r").unwrap();
    assert!(matches!(nodes[0].state(), KeyState::NotALock), "{nodes:?}");
    assert!(nodes[0].queue().is_ok(), "{nodes:?}");
    let mut watch = builder.recheck(secs(600)).watch("r").unwrap();
    assert!(matches!(watch.nodes()[0].state(), KeyState::NotALock), "{:?}", watch.nodes());
    on_all(&servers, &["DEL", "r"]);
    assert!(watch.changed(secs(60)));
    assert!(matches!(watch.nodes()[0].state(), KeyState::Free), "{:?}", watch.nodes());
}
