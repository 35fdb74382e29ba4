//! A leader steps down only when its work has stopped, and always then.

use std::{future::pending, panic, thread, time::Instant};

use quorlock::{AcquireError, Leader, Locker, LostReason, Term, testing::Servers};
use test_support::{block_on, eventually, ms, polled_once, secs, values};

use super::defence::{SHORT_TTL, STOP_TIME, builder, connect};

fn campaign(locker: &Locker) -> Leader {
    locker.lock("leader").campaign().unwrap()
}

#[test]
fn term_keeps_the_lock_until_its_last_clone_is_dropped() {
    let servers = Servers::start(3).unwrap();
    for step_down in [drop, |leader: Leader| leader.resign()] {
        let leader = campaign(&builder(&servers).ttl(SHORT_TTL).connect().unwrap());
        let term = leader.elected(secs(60)).unwrap();
        let copy = term.clone();
        let standby = campaign(&connect(&servers));
        step_down(leader);
        assert_eq!(term.lost_signal().reason(), Some(LostReason::Released));
        drop(term);
        assert!(standby.elected(SHORT_TTL + STOP_TIME).unwrap_err().is_contended());
        let token = copy.fencing_token();
        drop(copy);
        assert!(standby.elected(secs(60)).unwrap().fencing_token() > token);
    }
}

#[test]
fn resigning_ends_the_campaign_and_its_waits() {
    let servers = Servers::start(1).unwrap();
    let first = campaign(&connect(&servers));
    first.elected(secs(60)).unwrap();
    let second = campaign(&connect(&servers));
    thread::scope(|scope| {
        let waiting = scope.spawn(|| second.run_blocking(|_| ()));
        thread::sleep(ms(100));
        second.resign();
        assert!(matches!(waiting.join().unwrap(), Err(AcquireError::Resigned)));
    });
    first.resign();
    assert!(!first.is_leader());
    assert!(matches!(first.elected(secs(60)), Err(AcquireError::Resigned)));
    connect(&servers).lock("leader").acquire().unwrap().release().unwrap();
}

#[test]
fn shared_leader_steps_down_if_its_work_returns_panics_or_is_dropped() {
    let servers = Servers::start(1).unwrap();
    let fail = |_: Term| -> u8 { panic!("the scheduler fails") };
    let ends: [&dyn Fn(&Leader); 6] = [
        &|leader| assert_eq!(leader.run_blocking(|_| 7).unwrap(), 7),
        &|leader| assert_eq!(block_on(leader.run(|_| async { 7 })).unwrap(), 7),
        &|leader| drop(panic::catch_unwind(|| leader.run_blocking(fail)).unwrap_err()),
        &|leader| {
            let run = || block_on(leader.run(|term| async move { fail(term) }));
            drop(panic::catch_unwind(run).unwrap_err());
        },
        &|leader| drop(polled_once(leader.run(|_| pending::<()>()))),
        &|leader| drop(leader.run(|_| pending::<()>())),
    ];
    for end in ends {
        let leader = connect(&servers).lock("leader").ttl(secs(600)).campaign().unwrap();
        leader.elected(secs(60)).unwrap();
        end(&leader);
        assert!(!leader.is_leader());
        eventually("the lock is free", || values(&servers, "leader") == [None]);
    }
}

#[test]
fn blocking_work_runs_once_per_term_and_keeps_its_result_at_close() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let mut tokens = Vec::new();
    let mut closing = None;
    let result = campaign(&locker).run_blocking(|term| {
        tokens.push(term.fencing_token());
        if tokens.len() < 3 {
            assert!(locker.lose("leader"));
        } else {
            closing = Some(locker.clone().close_async(secs(600)));
        }
        term.lost_signal().wait()
    });
    assert_eq!(result.unwrap(), LostReason::Closed);
    assert!(tokens.len() == 3 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert_eq!(block_on(closing.unwrap()), Ok(()));
}

#[test]
fn async_work_starts_again_one_stop_time_after_a_loss() {
    let servers = Servers::start(1).unwrap();
    let locker = builder(&servers).ttl(SHORT_TTL).connect().unwrap();
    let leader = campaign(&locker);
    let mut starts = Vec::new();
    let run = leader.run(|_| {
        starts.push(Instant::now());
        let is_first = starts.len() == 1;
        let locker = &locker;
        async move {
            if is_first {
                assert!(locker.lose("leader"));
                pending::<()>().await;
            }
        }
    });
    fn is_send<T: Send>(value: T) -> T {
        value
    }
    block_on(is_send(run)).unwrap();
    assert!(starts.len() == 2 && starts[1] - starts[0] >= SHORT_TTL / 4, "{starts:?}");
}

#[test]
fn key_has_the_terms_token_and_the_longest_address() {
    let servers = Servers::start(1).unwrap();
    let address = "a".repeat(253) + ":65535";
    let locker = builder(&servers).label(&address).connect().unwrap();
    let leader = campaign(&locker);
    let term = leader.elected(secs(60)).unwrap();
    assert_eq!(values(&servers, "leader"), [Some(format!("{} {address}", term.token()))]);
    let permits: Vec<_> =
        (0..100).map(|_| locker.semaphore("permits", 100).acquire().unwrap()).collect();
    for (name, count) in [("leader", 1), ("permits", permits.len())] {
        let holders = locker.confirmed_holders(name).unwrap();
        assert_eq!(holders.len(), count);
        assert!(holders.iter().all(|holder| holder.label.as_deref() == Some(&*address)));
    }
}
