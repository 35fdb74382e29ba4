//! Loads with many holders or resources, each with a target of its own.

use std::{thread::sleep, time::Duration};

use crate::{
    Result,
    event::Event,
    generator::workload::{Lock, Workload},
    laws::recovery,
    nodes::{Deployment, Nodes},
    phase,
    process::{Generator, Version},
    support::samples::ratio,
    table::{Column, Row},
    tracking,
};

/// A load's name, and the function that checks it.
pub type Target = (&'static str, fn(&mut Row) -> Result<()>);

pub const TARGETS: &[Target] = &[
    ("target-readers-backlog", backlog_after_write),
    ("target-readers-resume", |row| rate_after_write(Lock::Readers, row)),
    ("target-permits-resume", |row| rate_after_write(Lock::Permits, row)),
    ("target-permits-scaling", |row| scaling(FULL_SEMAPHORE, 0.95, row)),
    ("target-slots-scaling", |row| scaling(FULL_SLOTS, 0.9, row)),
    ("target-readers-scaling", |row| scaling(READERS, 2.5, row)),
    ("target-readers-together", readers_together),
    ("target-readers-writer", writer_wait),
    ("target-permits-zones", |row| use_across_zones(Lock::Permits, row)),
    ("target-slots-zones", |row| use_across_zones(Lock::Slots, row)),
    ("target-slots-refusal", refused_try),
    ("target-order-timeouts", |row| rate_with_timeouts(Lock::Order, 1, row)),
    ("target-slots-timeouts", |row| rate_with_timeouts(Lock::Slots, 2, row)),
    ("target-plain-timeouts", |row| rate_with_timeouts(Lock::Plain, 1, row)),
    ("target-multi-size", resources),
    ("target-tracking-cost", tracking::check),
];

/// The targets for `--test`, which cannot overload a busy machine.
pub const TARGETS_TEST: &[Target] = &[
    ("target-permits-zones", |row| use_across_zones(Lock::Permits, row)),
    ("target-multi-size", resources),
    ("target-tracking-cost", tracking::check),
];

const READERS: Workload = Workload {
    lock: Lock::Readers,
    places: u32::MAX,
    lockers: 1,
    tasks: 300,
    has_new_names: false,
    hold: Duration::from_millis(100),
    spread: 0.5,
    writer_pause: Duration::ZERO,
    timeout: None,
};
/// With 300 callers, each locker has a second request that waits behind its first.
const FULL_SLOTS: Workload = Workload { lock: Lock::Slots, places: 16, lockers: 120, ..READERS };
const FULL_SEMAPHORE: Workload = Workload {
    lock: Lock::Permits,
    places: 100,
    lockers: 6,
    hold: Duration::from_millis(500),
    ..READERS
};
/// The round trip between two zones. A quorum always includes a node in another zone.
const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Checks that ten lockers with 400 reads per second have caught up 5 s after one write.
fn backlog_after_write(row: &mut Row) -> Result<()> {
    // Every request has a task of its own, so the whole backlog is in the lockers.
    let workload = Workload { lockers: 10, tasks: 5000, ..with_fixed_hold(50) };
    let mut nodes = Deployment::start(Nodes::Single)?;
    recovery::check_after(phase(5.0), workload, &mut nodes, Event::Hold, 400.0, row)
}

/// Checks that 20 tasks of one locker hold a lock together again 1 s after a write. The nodes are
/// distant, so the rate falls far if the tasks acquire one after another.
fn rate_after_write(lock: Lock, row: &mut Row) -> Result<()> {
    let workload = Workload { lock, places: 100, tasks: 20, ..with_fixed_hold(20) };
    let nodes = Deployment::in_zones(ROUND_TRIP)?;
    let mut generator = Generator::start(Version::Current, workload, &nodes)?;
    generator.saturate(workload.tasks)?;
    sleep(phase(0.5));
    let before = generator.rate(phase(1.5))?;
    generator.hold(phase(0.1))?;
    sleep(phase(1.0));
    row.at_least("rate after/before a write", generator.rate(phase(1.5))? / before, 0.9);
    Ok(())
}

/// Checks the rate of 300 saturating callers over that of 90.
fn scaling(workload: Workload, ratio_min: f64, row: &mut Row) -> Result<()> {
    let nodes = Deployment::start(Nodes::Three)?;
    let rate = |tasks| {
        let mut generator = Generator::start(Version::Current, workload, &nodes)?;
        generator.saturate(tasks)?;
        sleep(phase(2.0));
        generator.rate(phase(4.0))
    };
    let (few, many) = (rate(90)?, rate(300)?);
    row.set(Column::Peak, format!("{:.0}", few.max(many)));
    row.at_least("rate of 300/90 tasks", many / few, ratio_min);
    Ok(())
}

/// Checks how many readers of one locker can hold a lock at once.
fn readers_together(row: &mut Row) -> Result<()> {
    let workload = Workload { tasks: 5000, ..with_fixed_hold(5000) };
    let nodes = Deployment::start(Nodes::Three)?;
    let mut generator = Generator::start(Version::Current, workload, &nodes)?;
    generator.saturate(workload.tasks)?;
    sleep(phase(3.0));
    row.at_least("readers at once", generator.counters()?.holders_max, workload.tasks as f64);
    Ok(())
}

/// Checks a writer's median wait behind 100 readers in four lockers.
fn writer_wait(row: &mut Row) -> Result<()> {
    let readers = with_fixed_hold(20);
    let workload = Workload { lockers: 4, tasks: 100, writer_pause: readers.hold, ..readers };
    let nodes = Deployment::start(Nodes::Three)?;
    let mut generator = Generator::start(Version::Current, workload, &nodes)?;
    generator.saturate(workload.tasks)?;
    // Discard the waits from before all readers have started.
    sleep(phase(0.5));
    generator.request("writer-waits")?;
    sleep(phase(5.0));
    generator.drain(Duration::ZERO)?;
    let wait = generator.times("writer-waits")?.median();
    row.at_most("writer's wait in reads", ratio(wait, workload.hold), 4.0);
    Ok(())
}

/// Checks the use of ten places by 60 tasks in three zones, and that their p99 wait is at most 1.5
/// times the baseline's. The load needs little CPU, so both versions run at the same time.
fn use_across_zones(lock: Lock, row: &mut Row) -> Result<()> {
    let workload = Workload { lock, places: 10, lockers: 6, tasks: 60, ..with_fixed_hold(200) };
    let nodes = [Deployment::in_zones(ROUND_TRIP)?, Deployment::in_zones(ROUND_TRIP)?];
    let mut current = Generator::start(Version::Current, workload, &nodes[0])?;
    let mut release = Generator::start(Version::Release, workload, &nodes[1])?;
    current.saturate(workload.tasks)?;
    release.saturate(workload.tasks)?;
    sleep(phase(3.0));
    let before = current.counters()?;
    sleep(phase(20.0));
    let after = current.counters()?;
    let holders = (after.seconds_held - before.seconds_held) / (after.seconds - before.seconds);
    row.set(Column::Errors, after.errors.to_string());
    row.at_least("use", holders / f64::from(workload.places), 0.85);

    current.drain(Duration::ZERO)?;
    release.drain(Duration::ZERO)?;
    let (wait, wait_before) = (current.times("waits")?.p99(), release.times("waits")?.p99());
    row.at_most("p99 wait in s", wait.as_secs_f64(), 1.5 * wait_before.as_secs_f64());
    Ok(())
}

/// Checks the rate of 60 callers whose requests mostly time out, over that of patient ones. More
/// than one request times out in each round trip.
fn rate_with_timeouts(lock: Lock, places: u32, row: &mut Row) -> Result<()> {
    let patient = Workload { lock, places, lockers: 60, tasks: 60, ..with_fixed_hold(30) };
    let nodes = Deployment::in_zones(ROUND_TRIP)?;
    let rate = |timeout| {
        let workload = Workload { timeout, ..patient };
        let mut generator = Generator::start(Version::Current, workload, &nodes)?;
        generator.saturate(workload.tasks)?;
        sleep(phase(2.0));
        generator.rate(phase(4.0))
    };
    let short = rate(Some(Duration::from_millis(700)))?;
    let long = rate(None)?;
    row.at_least("rate with short/long timeouts", short / long, 0.8);
    Ok(())
}

/// Checks the round trips of a try on 16 held slots.
fn refused_try(row: &mut Row) -> Result<()> {
    let workload = Workload { lock: Lock::Slots, places: 16, ..READERS };
    let nodes = Deployment::in_zones(ROUND_TRIP)?;
    let seconds = Generator::start(Version::Current, workload, &nodes)?.number("try-held")?;
    row.at_most("round trips", (seconds / ROUND_TRIP.as_secs_f64()).round(), 3.0);
    Ok(())
}

/// Checks how many resources `lock_all` takes.
fn resources(row: &mut Row) -> Result<()> {
    let nodes = Deployment::start(Nodes::Three)?;
    let count = Generator::start(Version::Current, READERS, &nodes)?.number("try-many 256")?;
    row.at_least("resources", count, 256.0);
    Ok(())
}

fn with_fixed_hold(millis: u64) -> Workload {
    Workload { hold: Duration::from_millis(millis), spread: 0.0, ..READERS }
}
