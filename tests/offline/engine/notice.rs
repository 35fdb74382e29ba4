//! A kept-alive lock that is about to expire tells its holder to stop, and a healthy one does not.

use std::time::Duration;

use quorlock::{
    LostReason,
    internal::{
        engine::{Event, SendWindow, Settings},
        request::Spec,
    },
};
use test_support::world::{TTL, World, kept, ms, secs, ttl};

use super::{
    defence::{drop_guard, take_grant, waiting, world},
    holders::{Holder, fixed, for_each_holder, unchanged, with_keep_alive, with_ttl},
};

/// Checks that the holder is told once, exactly `notice` before its lock expires. `wait` lets time
/// pass.
#[track_caller]
fn assert_told(holder: &mut Holder<'_>, notice: Duration, wait: fn(&mut World, Duration)) {
    let lease = holder.grant.lease;
    assert_eq!(holder.world.engine.stop_terms(lease).notice, notice);
    let earlier = holder.notices();
    let quiet = holder.validity() - notice;
    wait(&mut holder.world, quiet - ms(1));
    assert_eq!(holder.notices(), earlier);
    wait(&mut holder.world, ms(1));
    assert_eq!(holder.notices(), earlier + 1);
    wait(&mut holder.world, notice - ms(1));
    assert_eq!(holder.world.lost(lease), None);
    wait(&mut holder.world, ms(1));
    assert_eq!(holder.world.lost(lease), Some(LostReason::Expired));
    assert_eq!(holder.notices(), earlier + 1);
}

#[test]
fn notice_is_a_quarter_of_the_ttl_up_to_five_seconds() {
    for (length, notice) in [(secs(2), ms(500)), (secs(15), ms(3750)), (secs(60), secs(5))] {
        for_each_holder(
            |spec| with_ttl(spec, length),
            |mut holder| {
                holder.world.live(length / 2);
                holder.set_outage(true);
                assert_told(&mut holder, notice, World::live);
            },
        );
    }
}

#[test]
fn notice_comes_while_the_nodes_are_silent() {
    for_each_holder(unchanged, |mut holder| assert_told(&mut holder, TTL / 4, World::pass));
}

#[test]
fn notice_comes_during_an_extension() {
    for_each_holder(unchanged, |mut holder| {
        let world = &mut holder.world;
        world.live(secs(1));
        world.engine.extend(world.now, holder.grant.lease, ttl(TTL), 2 * TTL).unwrap();
        world.carry();
        assert_told(&mut holder, TTL / 4, World::pass);
    });
}

#[test]
fn notice_comes_while_an_extension_is_postponed() {
    let narrow = |it: &mut Settings| {
        it.send_window = SendWindow { bytes_per_ms: 0, bytes_min: 1, bytes_max: 1 };
        it.connect_timeout = 2 * TTL;
    };
    let mut holder = Holder::new(1, kept("r", None));
    holder.world = World::with_settings(World::greetings(1), narrow).connected();
    holder.grant = holder.world.acquired_by(holder.spec);
    holder.world.live(secs(1));
    holder.world.acquire(Spec { node_timeout: 2 * TTL, ttl: ttl(10 * TTL), ..kept("s", None) });
    let written = holder.world.nodes[0].writes;
    holder.world.pass(TTL / 4);
    assert_eq!(holder.world.nodes[0].writes, written, "the extension is postponed");
    assert_told(&mut holder, TTL / 4, World::pass);
}

#[test]
fn process_that_wakes_after_the_expiry_learns_of_the_loss_at_once() {
    for_each_holder(unchanged, |mut holder| {
        let world = &mut holder.world;
        world.now = world.now.after(2 * TTL);
        world.engine.handle_timeout(world.now);
        world.carry();
        assert_eq!(world.lost(holder.grant.lease), Some(LostReason::Expired));
    });
}

/// A shorter TTL applies as soon as it is requested, so its success adds no validity.
#[test]
fn late_success_of_a_shortening_does_not_repeat_the_notice() {
    for_each_holder(unchanged, |mut holder| {
        let world = &mut holder.world;
        world.live(secs(1));
        world.events.clear();
        world.engine.extend(world.now, holder.grant.lease, ttl(secs(1)), secs(1)).unwrap();
        world.carry();
        world.pass(ms(800));
        assert_eq!(holder.notices(), 1);
        let world = &mut holder.world;
        let is_success = |event: &Event| matches!(event, Event::Extended { result: Ok(_), .. });
        for node in (0..world.nodes.len()).cycle().take(20) {
            if !world.events.iter().any(is_success) {
                world.answer(node);
            }
        }
        assert!(world.events.iter().any(is_success));
        world.pass(ms(1));
        assert_eq!(holder.notices(), 1);
    });
}

#[test]
fn lock_is_extended_after_its_notice_and_gets_another() {
    for_each_holder(unchanged, |mut holder| {
        holder.set_outage(true);
        holder.world.live(TTL * 4 / 5);
        assert_eq!(holder.notices(), 1);
        holder.set_outage(false);
        holder.assert_locked_for(2 * TTL);
        assert_eq!(holder.notices(), 1);
        holder.set_outage(true);
        assert_told(&mut holder, TTL / 4, World::live);
    });
}

#[test]
fn lock_expires_with_its_validity_once_keep_alive_is_stopped() {
    for_each_holder(unchanged, |mut holder| {
        holder.world.live(TTL / 2);
        holder.world.engine.stop_keep_alive(holder.world.now, holder.grant.lease);
        holder.assert_freed_after(holder.validity() - ms(1), TTL / 50);
        assert_eq!(holder.world.lost(holder.grant.lease), Some(LostReason::Expired));
    });
}

#[test]
fn notice_precedes_the_end_of_the_longest_hold() {
    for max_hold in [TTL, TTL + ms(500), TTL * 5 / 2] {
        for_each_holder(
            |spec| with_keep_alive(spec, |it| it.max_hold = Some(max_hold)),
            |mut holder| {
                let terms = holder.world.engine.stop_terms(holder.grant.lease);
                assert_eq!(terms.kept_until, holder.world.now.after(max_hold));
                holder.world.live(max_hold - TTL * 3 / 10);
                assert_eq!(holder.notices(), 0);
                assert_told(&mut holder, TTL / 4, World::live);
            },
        );
    }
}

#[test]
fn fixed_lease_gets_no_notice() {
    for_each_holder(fixed, |mut holder| {
        let terms = holder.world.engine.stop_terms(holder.grant.lease);
        assert_eq!((terms.stop_time, terms.notice), (TTL / 4, Duration::ZERO));
        holder.world.live(TTL);
        assert_eq!(holder.world.lost(holder.grant.lease), Some(LostReason::Expired));
        assert_eq!(holder.notices(), 0);
    });
}

#[track_caller]
fn assert_undisturbed(holder: &mut Holder<'_>) {
    holder.world.live(3 * TTL);
    assert_eq!((holder.notices(), holder.world.lost(holder.grant.lease)), (0, None));
}

#[test]
fn healthy_lock_gets_no_notice_with_any_interval() {
    for interval in [TTL / 3, TTL * 3 / 4, TTL * 19 / 20] {
        for_each_holder(
            |spec| with_keep_alive(spec, |it| it.interval = interval),
            |mut holder| assert_undisturbed(&mut holder),
        );
    }
}

#[test]
fn manual_extension_changes_the_notice_without_causing_one() {
    for (length, notice) in [(ms(400), ms(100)), (secs(60), secs(5))] {
        for_each_holder(unchanged, |mut holder| {
            holder.world.extend(holder.grant.lease, length).unwrap();
            holder.world.pass(ms(10));
            holder.world.live(2 * length);
            assert_eq!((holder.notices(), holder.world.lost(holder.grant.lease)), (0, None));
            holder.set_outage(true);
            assert_told(&mut holder, notice, World::live);
        });
    }
}

#[test]
fn handoff_causes_no_notice() {
    for interval in [TTL / 3, TTL * 9 / 10] {
        let spec = with_keep_alive(world(1).kept_by_default("r"), |it| it.interval = interval);
        let mut holder = Holder::new(3, spec);
        holder.world.acquire(waiting(&holder.world, spec));
        drop_guard(&mut holder.world, &holder.grant);
        let next = take_grant(&mut holder.world).unwrap();
        assert_eq!(next.token, holder.grant.token);
        holder.grant = next;
        assert_undisturbed(&mut holder);
    }
}

/// A cached lock is not extended while it is idle, so its next holder gets what validity is left.
#[test]
fn cache_hit_causes_no_notice() {
    for tenths in 0..10 {
        let spec = Spec { lease_cache: Some(ttl(TTL)), ..world(1).kept_by_default("r") };
        let mut holder = Holder::new(3, spec);
        drop_guard(&mut holder.world, &holder.grant);
        holder.world.live(TTL * tenths / 10);
        holder.world.acquire(spec);
        holder.world.pass(ms(10));
        holder.world.settle();
        let events = format!("{:?}", holder.world.events);
        assert!(!events.contains("Expiring"), "{events}");
        holder.grant = take_grant(&mut holder.world).unwrap();
        assert_undisturbed(&mut holder);
    }
}
