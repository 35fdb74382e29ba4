//! Plays a scene, and records what happens.

use std::{
    thread::{self, Scope},
    time::{Duration, Instant},
};

use quorlock::{LockGuard, testing::Server};

use super::{
    PERIOD,
    census::{self, Commands},
    holders::{Holders, WriteBacks},
    pressure::Pressure,
    record::Record,
    rivals::Rivals,
    scene::{Event, Scene, Setup},
    stage::Stage,
};
use crate::{
    ms, on_all,
    overlaps::{event::restart, probe::with_probe, scene::Rival},
    reset_calls,
    scenes::sleep_until,
    secs,
};

/// The time in which the watches start and the waiters queue.
const SETTLING_TIME: Duration = ms(700);
/// The time before a reader leaves, after which the others may all read their key again.
const QUIET_TIME: Duration = secs(1);
/// The time from that departure to [`Event::Delete`]. They have just read the key, so they notice
/// the deletion as late as possible.
const DEPARTURE_TIME: Duration = ms(100);
/// The time after an event in which a stall can let a rival come first.
const RACE_TIME: Duration = ms(100);
/// The shortest hold after the servers are back, which outlasts the short quarantine.
const HOLD_AFTER_EVENT: Duration = secs(3);
/// The shortest hold after the keys are back, which outlasts the pause that follows a flush.
const HOLD_AFTER_WRITE_BACK: Duration = secs(2);
/// The longest hold after the start of an event. A lost guard keeps others out only for its last
/// validity, which is about 10 s or more.
const HOLD_MAX: Duration = secs(9);
/// The length of [`Event::Eviction`]. It ends before the next extensions, whose buffers and script
/// memory would displace a varying number of locks.
const EVICTION_TIME: Duration = secs(3);
/// The steps in which it lowers the memory limit.
const EVICTION_STEPS: u32 = 60;
/// The share of the locks' memory that [`Event::Eviction`] takes away.
const EVICTED_PERCENT: u64 = 15;

pub(super) fn play(scene: Scene, write_backs: WriteBacks) -> Record {
    let mut stage = Stage::start(scene);
    let names = scene.names();
    if scene.setup == Setup::Evicting {
        return play_eviction(scene, &stage, &names, write_backs);
    }
    let mut holders = Holders::acquire(scene, &names, stage.holder_urls(), write_backs);
    let leaver = (scene.event == Event::Delete).then(|| holders.add_reader(&names[0]));
    let rivals = Rivals::new(&names, stage.rival_urls());
    let record = thread::scope(|scope| {
        rivals.start(Rival::Waiter, scope);
        if scene.event != Event::Delete {
            rivals.start(Rival::Trier, scope);
        }
        let mut record = pass_calm_period(&stage.servers.masters, &holders);
        let start = Instant::now();
        record.stall = record.stall.max(cause_event(scene, &mut stage, leaver, &rivals, scope));
        let masters = &stage.servers.masters;
        let mut end = (start + PERIOD).max(Instant::now() + HOLD_AFTER_EVENT);
        if scene.expects_keys_back() && census::await_keys(masters, &names, start + HOLD_MAX) {
            record.back_after = Some(start.elapsed());
            end = end.max(Instant::now() + HOLD_AFTER_WRITE_BACK);
        }
        sleep_until(end.min(start + HOLD_MAX));
        record_aftermath(&mut record, start, masters, &holders);
        if scene.expects_keys_back() {
            record.missing = census::missing(masters, &names);
        }
        rivals.announce_release();
        holders.drop_guards();
        record
    });
    Record { rivals: rivals.into_outcome(), ..record }
}

/// Counts the commands of a calm period, and resets the counts for the event.
fn pass_calm_period(masters: &[Server], holders: &Holders) -> Record {
    thread::sleep(SETTLING_TIME);
    reset_calls(masters);
    // A stall can push extensions out of the period, and so lower the limit of the event.
    let ((), stall) = with_probe(&[], || thread::sleep(PERIOD));
    let calm_commands = Commands::count(masters);
    let lost_while_calm = holders.lost();
    reset_calls(masters);
    Record { calm_commands, lost_while_calm, stall, ..Record::default() }
}

fn record_aftermath(record: &mut Record, start: Instant, masters: &[Server], holders: &Holders) {
    record.commands = Commands::count(masters);
    record.held = start.elapsed();
    record.lost = holders.lost();
}

/// Causes the event, lets the newcomer arrive as soon as the keys are gone, and returns the longest
/// stall meanwhile.
fn cause_event<'scope>(
    scene: Scene,
    stage: &mut Stage,
    leaver: Option<LockGuard>,
    rivals: &'scope Rivals<'_>,
    scope: &'scope Scope<'scope, '_>,
) -> Duration {
    if let Some(route) = &stage.holder_route {
        route.cut();
    }
    let servers = &mut stage.servers;
    let probed = if scene.event == Event::Restart { &[] } else { &servers.masters[..] };
    let sockets: Vec<_> = probed.iter().map(Server::socket_path).collect();
    let cause = || {
        match scene.event {
            Event::Flush => {
                servers.on_all_masters(&["FLUSHALL"]);
                rivals.start(Rival::Newcomer, scope);
            }
            Event::Restart => {
                for master in &mut servers.masters {
                    master.kill().expect("the server stops");
                }
                rivals.start(Rival::Newcomer, scope);
                servers.masters.iter_mut().for_each(restart);
            }
            Event::Delete => {
                thread::sleep(QUIET_TIME);
                let leaver = leaver.expect("the scene has one more reader");
                leaver.release().expect("the servers are healthy");
                thread::sleep(DEPARTURE_TIME);
                let mut words = vec!["DEL"];
                words.extend(rivals.awaited().map(String::as_str));
                on_all(&servers.masters, &words);
            }
            Event::Eviction | Event::Exhaustion => unreachable!("these events have no rivals"),
        }
        thread::sleep(RACE_TIME);
    };
    with_probe(&sockets, cause).1
}

/// Plays a scene whose server is short of memory for up to one period.
fn play_eviction(scene: Scene, stage: &Stage, names: &[String], write_backs: WriteBacks) -> Record {
    let masters = &stage.servers.masters[..];
    let [master] = masters else { panic!("an eviction hits one server") };
    let mut pressure = Pressure::connect(master);
    let used_without_locks = pressure.used();
    let mut holders = Holders::acquire(scene, names, stage.holder_urls(), write_backs);
    let mut record = pass_calm_period(masters, &holders);
    let start = Instant::now();
    if scene.event == Event::Exhaustion {
        pressure.limit(1);
        thread::sleep(PERIOD);
    } else {
        let used = pressure.used();
        let bytes = (used - used_without_locks) * EVICTED_PERCENT / 100;
        for step in 1..=EVICTION_STEPS {
            pressure.limit(used - bytes * u64::from(step) / u64::from(EVICTION_STEPS));
            sleep_until(start + EVICTION_TIME * step / EVICTION_STEPS);
            holders.drop_stopped();
        }
    }
    pressure.limit(0);
    sleep_until(start + PERIOD);
    record_aftermath(&mut record, start, masters, &holders);
    record
}
