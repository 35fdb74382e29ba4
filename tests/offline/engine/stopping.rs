//! A lock keeps others out while its work stops: after a loss, a cancellation or a forced release.

use std::{mem, time::Duration};

use quorlock::{
    LostReason,
    internal::{
        engine::{Event, Grant, Reporting},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        script::Script,
        time::Time,
        ttl::Ttl,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, secs};

use super::{
    defence::{drop_guard, flush_all},
    holders::{Holder, fixed, for_each_holder, reader, unchanged, with_ttl},
};

const STOP_TIME: Duration = Duration::from_millis(2500);
/// How long a key may outlast the time that it must cover, because of the drift allowance.
const SLACK: Duration = Duration::from_millis(250);

/// A caller that can see that its work still runs, and prolongs the defence as the service does.
struct Work {
    limit: Time,
    /// The times at which the engine has asked to be called again.
    calls: Vec<Time>,
    /// The number of the world's events that have been handled.
    seen: usize,
}

impl Work {
    fn until(limit: Time) -> Self {
        Self { limit, calls: Vec::new(), seen: 0 }
    }

    /// Makes the calls that are due.
    fn attend(&mut self, holder: &mut Holder<'_>) {
        let world = &mut holder.world;
        let is_signal = |event: &Event| match event {
            Event::Expiring { lease } | Event::Lost { lease, .. } => *lease == holder.grant.lease,
            _ => false,
        };
        let is_signalled = world.events[self.seen..].iter().any(is_signal);
        self.seen = world.events.len();
        let is_due = self.calls.extract_if(.., |at| *at <= world.now).count() > 0;
        if is_signalled || is_due {
            self.calls.extend(world.engine.prolong_defence(
                world.now,
                holder.grant.lease,
                self.limit,
            ));
            world.carry();
        }
    }

    /// Works for `time`, and calls `wait` to let each step of it pass.
    fn run(
        &mut self,
        holder: &mut Holder<'_>,
        time: Duration,
        wait: fn(&mut Holder<'_>, Duration),
    ) {
        let end = holder.world.now.after(time);
        while holder.world.now < end {
            self.attend(holder);
            wait(holder, end.since(holder.world.now).min(ms(50)));
        }
    }
}

fn locked(holder: &mut Holder<'_>, time: Duration) {
    holder.assert_locked_for(time);
}

fn live(holder: &mut Holder<'_>, time: Duration) {
    holder.world.live(time);
}

fn silent(holder: &mut Holder<'_>, time: Duration) {
    holder.world.pass(time);
}

/// Holds the lock for a second, and then deletes it on all nodes.
fn lose(holder: &mut Holder<'_>) {
    holder.world.live(secs(1));
    flush_all(&mut holder.world);
    assert_eq!(holder.world.lost(holder.grant.lease), Some(LostReason::Refused));
}

#[test]
fn prolonged_defence_lasts_until_the_release() {
    for_each_holder(unchanged, |mut holder| {
        let mut work = Work::until(Time::NEVER);
        lose(&mut holder);
        work.run(&mut holder, 2 * TTL, locked);
        flush_all(&mut holder.world);
        work.run(&mut holder, TTL, locked);
        assert!(!holder.release());
        assert!(holder.is_free());
        work.run(&mut holder, TTL, live);
        assert!(
            work.calls.is_empty() && holder.is_free() && !holder.world.engine.leases().has_locks()
        );
    });
}

#[test]
fn prolonged_defence_ends_a_ttl_after_the_last_call() {
    for_each_holder(unchanged, |mut holder| {
        lose(&mut holder);
        Work::until(Time::NEVER).run(&mut holder, 2 * TTL, locked);
        holder.assert_freed_after(TTL / 2, TTL / 2);
        assert!(!holder.world.engine.leases().has_locks());
    });
}

#[test]
fn prolonged_defence_ends_at_its_limit() {
    for time in [secs(20), ms(20_500), secs(22)] {
        for_each_holder(unchanged, |mut holder| {
            lose(&mut holder);
            let mut work = Work::until(holder.world.now.after(time));
            work.run(&mut holder, time - SLACK, locked);
            work.run(&mut holder, 2 * SLACK, live);
            assert!(holder.is_free() && !holder.world.engine.leases().has_locks());
        });
    }
}

#[test]
fn healthy_lock_has_no_defence_to_prolong() {
    for_each_holder(unchanged, |mut holder| {
        let world = &mut holder.world;
        world.live(TTL / 4);
        assert_eq!(world.engine.prolong_defence(world.now, holder.grant.lease, Time::NEVER), None);
    });
}

#[test]
fn extension_from_before_the_loss_is_not_sent_again() {
    let mut holder = Holder::new(3, Spec { kind: LockKind::Exclusive, max_holders: 0, ..reader() });
    let world = &mut holder.world;
    world.extended_by_all(holder.grant.lease).unwrap();
    world.nodes[..2].iter_mut().for_each(|node| node.delete_locks());
    world.nodes[2].scripts.clear();
    world.nodes[2].sources.clear();
    world.extend(holder.grant.lease, TTL).unwrap();
    world.pass(ms(1));
    world.live_on(&[0, 1], ms(1));
    assert_eq!(world.lost(holder.grant.lease), Some(LostReason::Refused));
    world.settle();
    assert!(!world.nodes[2].sources.contains(&Script::Extend));
}

#[test]
fn expired_lock_is_written_back_when_the_nodes_return() {
    for length in [TTL, secs(60)] {
        for_each_holder(
            |spec| with_ttl(spec, length),
            |mut holder| {
                let mut work = Work::until(Time::NEVER);
                work.run(&mut holder, secs(1), locked);
                holder.world.nodes.iter_mut().for_each(|node| node.up = false);
                work.run(&mut holder, length + secs(2), silent);
                assert_eq!(holder.world.lost(holder.grant.lease), Some(LostReason::Expired));
                for node in &mut holder.world.nodes {
                    node.inbox.clear();
                    node.up = true;
                }
                work.run(&mut holder, secs(3), live);
                work.run(&mut holder, length + secs(2), locked);
                holder.release();
                assert!(holder.is_free());
            },
        );
    }
}

/// The keys outlast the validity by the drift allowance, which is time enough to extend them.
#[test]
fn keys_stay_if_the_nodes_return_as_the_lock_expires() {
    for length in [TTL, secs(60)] {
        for_each_holder(
            |spec| with_ttl(spec, length),
            |mut holder| {
                let mut work = Work::until(Time::NEVER);
                holder.set_outage(true);
                let validity = holder.validity();
                work.run(&mut holder, validity - Duration::from_nanos(1), locked);
                holder.set_outage(false);
                work.run(&mut holder, length, locked);
                assert_eq!(holder.world.lost(holder.grant.lease), Some(LostReason::Expired));
            },
        );
    }
}

/// The write-back covers only the last validity, and is unanswered when the defence is prolonged.
#[test]
fn keys_stay_if_the_lock_is_lost_shortly_before_its_notice() {
    for_each_holder(unchanged, |mut holder| {
        let mut work = Work::until(Time::NEVER);
        holder.set_outage(true);
        holder.world.live(ms(6800));
        holder.set_outage(false);
        // Without a notification, it is the next extension that finds the loss.
        holder.world.nodes.iter_mut().for_each(|node| node.delete_locks());
        for node in (0..holder.world.nodes.len()).cycle().take(60) {
            holder.world.pass(ms(10));
            holder.world.answer(node);
            work.attend(&mut holder);
        }
        assert_eq!(holder.world.lost(holder.grant.lease), Some(LostReason::Refused));
        work.run(&mut holder, TTL, locked);
    });
}

#[test]
fn expired_member_is_defended_after_a_longer_lived_one_has_left() {
    for stays in [secs(1), secs(48)] {
        let mut holder = Holder::member(3, reader());
        let other = holder.world.acquired_by(reader());
        assert!(other.is_member);
        holder.world.extend(other.lease, secs(60)).unwrap();
        holder.world.live(ms(1));
        holder.world.engine.stop_keep_alive(holder.world.now, other.lease);
        let mut work = Work::until(Time::NEVER);
        holder.set_outage(true);
        work.run(&mut holder, TTL, locked);
        assert_eq!(holder.world.lost(holder.grant.lease), Some(LostReason::Expired));
        holder.set_outage(false);
        work.run(&mut holder, stays, locked);
        drop_guard(&mut holder.world, &other);
        work.run(&mut holder, secs(90), locked);
        holder.release();
        assert!(holder.is_free());
    }
}

#[test]
fn bare_member_is_not_defended_for_the_work_of_one_that_has_left() {
    for is_denied in [false, true] {
        let mut holder = Holder::member(3, reader());
        let bare = holder.world.acquired_by(reader());
        assert!(bare.is_member);
        let mut work = Work::until(Time::NEVER);
        holder.set_outage(true);
        let rest = holder.validity() - secs(1);
        work.run(&mut holder, rest, locked);
        assert!(!work.calls.is_empty());
        drop_guard(&mut holder.world, &holder.grant);
        if is_denied {
            flush_all(&mut holder.world);
        } else {
            holder.world.live(secs(1));
        }
        let reason = if is_denied { LostReason::Refused } else { LostReason::Expired };
        assert_eq!(holder.world.lost(bare.lease), Some(reason));
        holder.set_outage(false);
        holder.world.live(secs(1) + SLACK);
        assert!(holder.is_free() && !holder.world.engine.leases().has_locks());
    }
}

/// Releases the lock of work that was cancelled just now.
fn cancel(holder: &mut Holder<'_>) {
    let owner = holder.owner();
    let world = &mut holder.world;
    let stopped_by = world.now.after(STOP_TIME);
    let lease = holder.grant.lease;
    world.engine.release_stopping(world.now, lease, owner, stopped_by, Reporting::Unawaited);
    world.carry();
}

#[test]
fn keys_of_cancelled_work_stay_until_it_has_stopped() {
    for is_lost in [false, true] {
        for_each_holder(unchanged, |mut holder| {
            if is_lost {
                lose(&mut holder);
            }
            cancel(&mut holder);
            holder.assert_freed_after(STOP_TIME, ms(2));
            assert!(!holder.world.engine.leases().has_locks());
        });
    }
}

/// The locker reuses the lease of the cancelled work for the later lock.
#[test]
fn only_a_minimum_hold_is_recorded_as_finished() {
    let greetings = World::greetings(1);
    let mut world = World::with_settings(greetings, |it| it.label = "me".into()).connected();
    let has_record = |world: &World| world.nodes[0].keys.len() > 1;
    for is_cancelled in [true, false] {
        let Grant { lease, kind, token, .. } = world.acquired("r");
        let min_hold = (!is_cancelled).then_some(Ttl::round_up(secs(60)));
        let owner = Ownership { kind, resource: b"r", token, node_timeout: NODE_TIMEOUT, min_hold };
        let stopped_by = if is_cancelled { world.now.after(STOP_TIME) } else { Time::default() };
        world.engine.release_stopping(world.now, lease, owner, stopped_by, Reporting::Unawaited);
        world.carry();
        world.live(ms(1));
        assert_eq!(has_record(&world), !is_cancelled);
        world.live(STOP_TIME + SLACK);
    }
}

#[test]
fn entry_stays_for_a_cancelled_member_after_the_others_have_left() {
    for is_lost in [false, true] {
        let mut holder = Holder::member(3, reader());
        let other = holder.world.acquired_by(reader());
        if is_lost {
            lose(&mut holder);
        }
        cancel(&mut holder);
        drop_guard(&mut holder.world, &other);
        holder.assert_freed_after(STOP_TIME, ms(2));
    }
}

#[test]
fn closing_locker_reports_each_guard_once() {
    for is_lost in [false, true] {
        for_each_holder(unchanged, |mut holder| {
            if is_lost {
                lose(&mut holder);
            }
            holder.world.events.clear();
            holder.world.engine.close(holder.world.now);
            holder.world.carry();
            assert!(holder.world.is_closing(holder.grant.lease));
            assert_eq!(holder.world.events.len(), 1);
            Work::until(Time::NEVER).run(
                &mut holder,
                if is_lost { TTL / 2 } else { 3 * TTL },
                locked,
            );
            assert_eq!(holder.release(), !is_lost);
            assert!(holder.is_free() && !holder.world.engine.leases().has_locks());
        });
    }
}

#[test]
fn timed_out_wait_names_a_lost_guard_of_the_same_locker() {
    let plain = Spec { kind: LockKind::Exclusive, max_holders: 0, ..reader() };
    for mut holder in [Holder::new(3, plain), Holder::new(3, reader()), Holder::member(3, reader())]
    {
        lose(&mut holder);
        let world = &mut holder.world;
        world.events.clear();
        world.acquire(Spec { deadline: Some(world.now.after(secs(1))), ..plain });
        world.live(secs(2));
        let error = world.not_acquired().to_string();
        assert!(error.contains("a lost guard of this locker"), "{error}");
    }
}

/// Releases the first key of the lock from another engine, as `quorlock release --force` does.
fn force(holder: &mut Holder<'_>) {
    let world = &mut holder.world;
    let stored = ["r", "s"].into_iter().find_map(|it| Some((it, world.holders(it).remove(0)?)));
    let (resource, value) = stored.unwrap();
    let token = value.split_ascii_whitespace().find_map(|word| word.parse().ok()).unwrap();
    let kind =
        if holder.grant.kind.is_exclusive() { LockKind::Exclusive } else { LockKind::Shared };
    let greetings = World::greetings(world.nodes.len());
    let mut operator = World::with_settings(greetings, |it| it.wait_queue = false).connected();
    operator.live(world.now.since(operator.now));
    swap_keys(world, &mut operator);
    let name = resource.as_bytes();
    let owner =
        Ownership { kind, resource: name, token, node_timeout: NODE_TIMEOUT, min_hold: None };
    operator.engine.record_forced_release(operator.now, name, &token, secs(120));
    operator.engine.release_token(operator.now, owner, Reporting::Awaited);
    operator.carry();
    operator.settle();
    swap_keys(world, &mut operator);
    assert!(world.holders(resource).iter().all(Option::is_none));
    (0..world.nodes.len()).for_each(|node| world.tell(node, resource));
}

fn swap_keys(one: &mut World, other: &mut World) {
    for (one, other) in one.nodes.iter_mut().zip(&mut other.nodes) {
        mem::swap(&mut one.keys, &mut other.keys);
    }
}

/// Returns the pending events that tell the holder how its lock has ended.
fn endings(holder: &Holder<'_>) -> Vec<String> {
    let name = |event: &Event| match event {
        Event::Lost { lease, reason } if *lease == holder.grant.lease => {
            Some(format!("lost: {reason:?}"))
        }
        Event::Forced { lease } if *lease == holder.grant.lease => Some("forced".into()),
        _ => None,
    };
    holder.world.events.iter().filter_map(name).collect()
}

const REFUSED_THEN_FORCED: [&str; 2] = ["lost: Refused", "forced"];

#[test]
fn forced_holder_is_told_and_keeps_others_out_for_the_stop_time() {
    for change in [unchanged, fixed] {
        for_each_holder(change, |mut holder| {
            holder.world.live(TTL / 2);
            force(&mut holder);
            holder.world.live(ms(20));
            if holder.grant.kind.is_exclusive() {
                assert_eq!(endings(&holder), ["lost: Forced"]);
            } else {
                assert_eq!(endings(&holder), REFUSED_THEN_FORCED);
            }
            holder.assert_freed_after(STOP_TIME - ms(21), ms(22));
            assert!(!holder.world.engine.leases().has_locks());
            assert!(!holder.release());
        });
    }
}

#[test]
fn force_before_the_watch_is_found_when_that_starts() {
    for_each_holder(unchanged, |mut holder| {
        force(&mut holder);
        holder.world.live(ms(100));
        assert_eq!(endings(&holder), REFUSED_THEN_FORCED);
        holder.assert_freed_after(STOP_TIME - ms(1), ms(2));
    });
}

#[test]
fn force_ends_a_prolonged_defence() {
    for is_lost in [false, true] {
        for_each_holder(
            |spec| with_ttl(spec, secs(3600)),
            |mut holder| {
                let mut work = Work::until(Time::NEVER);
                if is_lost {
                    lose(&mut holder);
                }
                work.run(&mut holder, secs(1), locked);
                force(&mut holder);
                work.run(&mut holder, secs(5) - ms(1), locked);
                work.run(&mut holder, ms(50), live);
                assert!(holder.is_free() && !holder.world.engine.leases().has_locks());
            },
        );
    }
}

#[test]
fn forced_guard_gets_the_result_of_its_release_at_any_time() {
    for (wait, is_answered) in [(secs(1), true), (STOP_TIME, false), (TTL, true)] {
        for_each_holder(unchanged, |mut holder| {
            holder.world.live(secs(1));
            force(&mut holder);
            holder.world.live(ms(20));
            if is_answered {
                holder.world.live(wait);
            } else {
                holder.world.pass(wait);
            }
            assert!(!holder.release());
            assert!(holder.is_free());
        });
    }
}

#[test]
fn force_ends_a_minimum_hold() {
    for drops_at_once in [false, true] {
        for_each_holder(unchanged, |mut holder| {
            let min_hold = Some(Ttl::round_up(secs(3600)));
            let owner = Ownership { min_hold, ..holder.owner() };
            let lease = holder.grant.lease;
            holder.world.engine.write_min_hold(holder.world.now, lease, min_hold);
            holder.world.carry();
            holder.world.live(secs(1));
            force(&mut holder);
            let world = &mut holder.world;
            world.live(ms(20));
            if drops_at_once {
                world.engine.release_owned(world.now, lease, owner, Reporting::Unawaited);
                world.carry();
            }
            world.live(STOP_TIME + ms(20));
            assert!(holder.is_free());
        });
    }
}

#[test]
fn next_holder_is_not_affected_by_the_record_of_a_force() {
    for_each_holder(unchanged, |mut holder| {
        holder.world.live(secs(1));
        force(&mut holder);
        holder.world.live(ms(20));
        holder.release();
        holder.world.events.clear();
        holder.grant = holder.world.acquired_by(holder.spec);
        lose(&mut holder);
        holder.assert_locked_for(TTL / 2);
        assert_eq!(endings(&holder), ["lost: Refused"]);
    });
}

#[test]
fn calm_hold_reads_no_record() {
    for_each_holder(unchanged, |mut holder| {
        let world = &mut holder.world;
        world.live(TTL);
        for length in [TTL / 2, 2 * TTL] {
            world.extend(holder.grant.lease, length).unwrap();
            world.live(TTL);
        }
        world.engine.write_min_hold(world.now, holder.grant.lease, Some(Ttl::round_up(10 * TTL)));
        world.carry();
        world.live(TTL);
        assert!(holder.release());
        let words = holder.world.take_logs().concat().concat();
        assert!(!words.iter().any(|word| String::from_utf8_lossy(word).contains("forced")));
    });
}
