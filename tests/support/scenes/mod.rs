//! Checks waits against the clock, in seeded scenes on real servers.
//!
//! A scene combines a fault that ends, a lasting delay, other traffic of the same locker, and
//! several waits. It plays on one node, three nodes, a Sentinel node or a cluster. Each wait must
//! keep these promises:
//!
//! - A timeout comes within 0.15 s of its deadline.
//! - A lock that becomes free in good time, or that others pass around, is acquired within 0.5 s,
//!   counted from 1.3 s after a fault.
//! - Both hold although the locker's requests for other locks time out.
//!
//! A scene is played again only if a result was late while a probe measured a stall. A wait that is
//! late in three such plays counts as unchecked, and a run fails with more than three of those.
//! The scenes need Redis 7 or later.
//!
//! `SEED` sets the first seed of a run, and `SCENE` plays only the scene with that seed. A seed
//! fixes the scene but not the timing of its threads, so a race may need several replays.

mod holder;
pub(crate) mod kind;
mod play;
mod probe;
mod report;
mod scene;
mod stage;
mod traffic;
mod verdict;

use std::{
    env,
    ops::Range,
    panic::{self, AssertUnwindSafe},
    sync::Mutex,
    thread,
    time::{Duration, Instant, SystemTime},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use self::report::Report;
pub(crate) use self::report::label;
use self::{
    scene::{Scene, Traffic},
    verdict::Verdict,
};
use crate::{ms, secs, watchdog::watch};

/// The size of a run. A scene takes about seven seconds, and mostly sleeps.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// At least 40, or some kinds of scene are missing.
    pub scenes: u64,
    pub at_once: u32,
}

/// A TTL or timeout that outlasts every scene.
const FOREVER: Duration = secs(120);
/// How long a waiter or a rival keeps the lock.
const HOLD: Duration = ms(20);
/// The time after which a play counts as hung. The longest deadline is below 20 s.
const PLAY_TIME_MAX: Duration = secs(90);
/// The most plays of one scene. A wait that a stall disturbs in each remains unchecked.
const PLAYS_MAX: usize = 3;
/// The interval between the first scenes, so that their servers do not all start at once.
const STAGGER: Duration = ms(200);

impl Run {
    /// Plays the scenes, and prints each wrong wait to stderr. The servers must be Redis 7 or
    /// later.
    ///
    /// # Errors
    ///
    /// Returns a summary if a wait was wrong, or if too few waits of some kind were checked.
    pub fn check(self) -> Result<Report, String> {
        raise_file_limit();
        let only = variable("SCENE");
        let seeds = match only {
            Some(seed) => seed..seed + 1,
            None => {
                let first = variable("SEED").unwrap_or_else(new_seed);
                first..first + self.scenes
            }
        };
        let first = seeds.start;
        eprintln!("scenes from SEED={first}");
        let report = self.check_all(seeds);
        if report.wrong > 0 {
            return Err(format!("{report} from SEED={first}"));
        }
        if let (None, Err(gap)) = (only, report.check_coverage()) {
            return Err(format!("{report} from SEED={first}; {gap}"));
        }
        Ok(report)
    }

    fn check_all(self, seeds: Range<u64>) -> Report {
        let threads = u64::from(self.at_once).min(seeds.end - seeds.start) as u32;
        let seeds = Mutex::new(seeds);
        let report = Mutex::new(Report::default());
        let next_scene = || seeds.lock().unwrap().next().map(Scene::draw);
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while let Some(scene) = next_scene() {
                        let (verdicts, repeats) = check_scene(&scene);
                        print_failures(&scene, &verdicts);
                        report.lock().unwrap().add(&scene, &verdicts, repeats);
                    }
                });
                thread::sleep(STAGGER);
            }
        });
        report.into_inner().unwrap()
    }
}

/// Returns the verdict of each wait, and the number of repeats. The scene is repeated only for a
/// late result that a measured stall may explain.
fn check_scene(scene: &Scene) -> (Vec<Verdict>, usize) {
    let is_disturbed = |verdict: &Verdict| matches!(verdict, Verdict::Disturbed(_));
    let is_wrong = |verdict: &Verdict| matches!(verdict, Verdict::Wrong(_));
    let mut verdicts = play_and_judge(scene);
    let mut repeats = 0;
    while verdicts.iter().any(is_disturbed) && repeats + 1 < PLAYS_MAX {
        repeats += 1;
        for (verdict, new) in verdicts.iter_mut().zip(play_and_judge(scene)) {
            if is_disturbed(verdict) || is_wrong(&new) {
                *verdict = new;
            }
        }
    }
    (verdicts, repeats)
}

fn play_and_judge(scene: &Scene) -> Vec<Verdict> {
    let what = format!("{}\n{}", heading(scene), replay(scene));
    let play = AssertUnwindSafe(|| {
        let record = play::play(scene);
        assert!(scene.traffic == Traffic::None || record.traffic > 0, "the traffic had no effect");
        record
    });
    match watch(PLAY_TIME_MAX, what.clone(), || panic::catch_unwind(play)) {
        Ok(record) => record.waits.iter().map(|wait| verdict::judge(&record, wait)).collect(),
        Err(_) => panic!("cannot play {what}"),
    }
}

fn print_failures(scene: &Scene, verdicts: &[Verdict]) {
    let mut text = String::new();
    for (index, (wait, verdict)) in scene.waits.iter().zip(verdicts).enumerate() {
        let complaint = match verdict {
            Verdict::Kept | Verdict::Unchecked => continue,
            Verdict::Disturbed(complaint) => {
                format!("unchecked after {PLAYS_MAX} plays: {complaint}")
            }
            Verdict::Wrong(complaint) => format!("WRONG: {complaint}"),
        };
        text += &format!("  wait {index}: {wait}\n    {complaint}\n");
    }
    if !text.is_empty() {
        eprintln!("{}\n{text}{}", heading(scene), replay(scene));
    }
}

fn heading(scene: &Scene) -> String {
    format!("scene {}: {scene}", scene.seed)
}

fn replay(scene: &Scene) -> String {
    let command = "cargo test --all-features --test servers chaos::scenes -- --ignored --nocapture";
    format!("  replay: SCENE={} {command}", scene.seed)
}

/// Allows more than the usual 1,024 file descriptors. If the system refuses, the scenes that run
/// out of them fail.
pub(crate) fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

pub(crate) fn variable(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

/// Returns the time in milliseconds, so that each run plays other scenes.
pub(crate) fn new_seed() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_millis() as u64
}

pub(crate) fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}
