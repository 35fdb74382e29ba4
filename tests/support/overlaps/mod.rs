//! Checks that no work overlaps with the default settings, in seeded scenes on real servers.
//!
//! In a scene, holders work under a lock that a rival wants, and an event hits them. The check
//! records when each of them works, not when its guard is valid. A holder needs seconds to stop
//! after its lost signal. A scene fails in these cases:
//!
//! - More work runs at once than the lock allows. Only a hung holder is excused, from one stop time
//!   after its forced release.
//! - The rival never gets the lock, or gets it long after its release.
//! - Work is told to stop without a cause, or earlier than `close` must tell it. Or a term is not
//!   told that its leader has stepped down.
//! - `close` or a forced release succeeds while the lock is kept, or fails although it is freed.
//! - A key of the lock remains or comes back after the last guard was dropped.
//!
//! The scenes avoid the limits of the guarantees. An event comes after the holders' watches have
//! started, no try lands just after a deletion, and a rival's quarantine lasts until the holders
//! have written back or their lock has expired. A queued waiter gets no allowance.
//!
//! Scenes with consecutive seeds form an *act*, which shares its servers and its event. A failed
//! scene is played once more only if a probe measured a stall during the event. The scenes need
//! Redis 7 or later, and a network namespace for an address other than loopback.
//!
//! `SEED` sets the first seed of a run, and `SCENE` plays only the scene with that seed. A seed
//! fixes the scene but not the timing of its threads, so a race may need several replays.
//!
//! The [`sized`] scenes hold up to 100,000 locks, use unusual servers, and count the commands.

mod act;
mod calls;
mod cast;
mod command;
mod event;
mod namespace;
mod pause;
mod play;
mod probe;
mod record;
mod relay;
mod report;
mod route;
mod scene;
pub mod sized;
mod stage;
mod verdict;
mod workers;

use std::{
    ops::Range,
    panic::{self, AssertUnwindSafe},
    path::Path,
    process::Command,
    sync::Mutex,
    thread,
    time::Duration,
};

use self::{
    act::{Act, Address, SCENES_PER_ACT},
    record::Record,
    report::Report,
    scene::Scene,
    verdict::Failure,
};
use crate::{
    ms,
    scenes::{new_seed, raise_file_limit, variable},
    secs,
    stalls::STALL,
    watchdog::watch,
};

/// The size of a run. An act has 14 scenes, takes 10 to 60 seconds, and mostly sleeps.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    /// 224 scenes have every event, 896 have each on every type of node, and 1,792 at each address.
    pub scenes: u64,
    pub acts_at_once: u32,
    /// The path of the `quorlock` command. Without it, the events that need it are left out.
    pub command: Option<&'a Path>,
}

/// The time after which an act counts as hung. It covers the servers' first quarantine, a rival
/// that asks in vain, and that rival's last timeout.
const PLAY_TIME_MAX: Duration = secs(210);
/// The interval between the first acts, so that their servers do not all start at once.
const STAGGER: Duration = ms(700);

impl Run<'_> {
    /// Plays the scenes, prints each failure to stderr, and returns a summary.
    ///
    /// The scenes run in a child process with its own network namespace, if the system allows one.
    /// `again` receives the command that creates the namespace, and must append a program that
    /// makes this same call. In that program, the call does not return.
    ///
    /// # Errors
    ///
    /// Returns the summary if a scene failed.
    pub fn check(self, again: impl FnOnce(Command) -> Command) -> Result<String, String> {
        if self.command.is_none() {
            println!("skipped: the scenes with the command, which needs the `cli` feature");
        }
        namespace::run(again, |has_other_address| self.check_here(has_other_address))
    }

    fn check_here(self, has_other_address: bool) -> Result<String, String> {
        raise_file_limit();
        let seeds = self.seeds();
        let first = seeds.start;
        eprintln!("overlaps from SEED={first}");
        let mut acts = draw(seeds);
        if !has_other_address {
            println!("skipped: the scenes on an address other than loopback");
            acts.retain(|(act, _)| act.address == Address::Loopback);
        }
        acts.retain(|(act, _)| self.command.is_some() || !act.event.needs_command());
        let report = self.check_all(&acts);
        eprint!("{}", report.table());
        let summary = format!("{report} from SEED={first}");
        if report.has_failures() { Err(summary) } else { Ok(summary) }
    }

    fn seeds(self) -> Range<u64> {
        if let Some(seed) = variable("SCENE") {
            return seed..seed + 1;
        }
        let first = variable("SEED").unwrap_or_else(|| new_seed().next_multiple_of(SCENES_PER_ACT));
        first..first + self.scenes
    }

    fn check_all(self, acts: &[(Act, Vec<Scene>)]) -> Report {
        let remaining = Mutex::new(acts.iter());
        let report = Mutex::new(Report::default());
        let next_act = || remaining.lock().unwrap().next();
        thread::scope(|scope| {
            for _ in acts.iter().zip(0..self.acts_at_once) {
                scope.spawn(|| {
                    while let Some((act, scenes)) = next_act() {
                        check_act(act, scenes, self.command, &report);
                    }
                });
                thread::sleep(STAGGER);
            }
        });
        report.into_inner().unwrap()
    }
}

/// Draws the scenes of `seeds`, grouped by act.
fn draw(seeds: Range<u64>) -> Vec<(Act, Vec<Scene>)> {
    let seeds: Vec<_> = seeds.collect();
    let mut acts = Vec::new();
    for seeds in seeds.chunk_by(|a, b| a / SCENES_PER_ACT == b / SCENES_PER_ACT) {
        let act = Act::draw(seeds[0] / SCENES_PER_ACT);
        let scenes = seeds.iter().map(|seed| Scene::draw(*seed, &act)).collect();
        acts.push((act, scenes));
    }
    acts
}

/// Plays and judges an act. Repeats its failed scenes once if a measured stall may explain them.
fn check_act(act: &Act, scenes: &[Scene], command: Option<&Path>, report: &Mutex<Report>) {
    let mut scenes: Vec<_> = scenes.iter().collect();
    for may_repeat in [true, false] {
        let (records, stall) = play_watched(act, &scenes, command);
        let mut disturbed = Vec::new();
        for (scene, record) in scenes.into_iter().zip(records) {
            let failures = verdict::judge(act, scene, &record);
            if !failures.is_empty() && may_repeat && stall >= STALL {
                eprintln!("scene {} is repeated after a stall of {stall:.0?}", scene.seed);
                report.lock().unwrap().repeats += 1;
                disturbed.push(scene);
            } else {
                print_failures(act, scene, &record, &failures);
                report.lock().unwrap().add(act, scene, &failures);
            }
        }
        if disturbed.is_empty() {
            return;
        }
        scenes = disturbed;
    }
}

fn play_watched(act: &Act, scenes: &[&Scene], command: Option<&Path>) -> (Vec<Record>, Duration) {
    let first = scenes[0].seed;
    let last = scenes[scenes.len() - 1].seed;
    let what = format!("scenes {first} to {last}: {act}\n{}", replay("SEED", first));
    let play = AssertUnwindSafe(|| play::play(act, scenes, command));
    match watch(PLAY_TIME_MAX, what.clone(), || panic::catch_unwind(play)) {
        Ok(result) => result,
        Err(_) => panic!("cannot play {what}"),
    }
}

fn print_failures(act: &Act, scene: &Scene, record: &Record, failures: &[Failure]) {
    if failures.is_empty() {
        return;
    }
    let mut text = format!("scene {}: {act}; {scene}\n", scene.seed);
    for failure in failures {
        text += &format!("  WRONG: {failure}\n");
    }
    eprintln!("{text}{record}{}", replay("SCENE", scene.seed));
}

fn replay(variable: &str, seed: u64) -> String {
    let test = "cargo test --all-features --test servers chaos::overlaps";
    format!("  replay: {variable}={seed} {test} -- --ignored --nocapture")
}
