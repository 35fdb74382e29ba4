//! Scheduled jobs, whose hosts are not connected during the routine.
//!
//! Each job has its own key prefix, so that no other client dates a failover for it.

use std::{
    process::{Command, Stdio},
    sync::{
        LazyLock,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
};

use quorlock::RestartGuard;

use super::{KEYS, builder};
use crate::{
    Running, assert_code,
    recipes::{
        EXAMPLE_CRONTAB,
        copies::once,
        drill::{
            TTL,
            cell::{Cell, spawn},
        },
        parse_crontab,
    },
    start, stdout,
};

/// The smallest fleet in which a job can run twice.
const HOSTS: usize = 2;

/// The documented crontab, changed so that it does not wait.
static CRONTAB: LazyLock<String> = LazyLock::new(|| EXAMPLE_CRONTAB.replace(" --wait 2m ", " -n "));

/// Runs that crontab over one quarantine after the routine, on a fleet that has used the
/// nodes before and on a new one.
pub(super) fn run_fleet(mut cell: Cell) {
    // Yesterday's job waits for the new servers, and its minimum hold is over.
    let yesterday = CRONTAB.replace(" -n ", " ").replace(" --at-least 1h ", " ");
    assert_runs_once("yesterday's job", [start_host(&cell, "old/", &yesterday)]);
    cell.await_routine();
    thread::sleep(cell.quarantine);
    let old = [(); HOSTS].map(|()| start_host(&cell, "old/", &CRONTAB));
    let new = [(); HOSTS].map(|()| start_host(&cell, "new/", &CRONTAB));
    assert_runs_once("the old fleet's job", old);
    assert_runs_once("the new fleet's job", new);
}

/// Runs `examples/crontab` right after the routine.
pub(super) fn run_example(mut cell: Cell) {
    cell.await_routine();
    assert_runs_once(
        "the job",
        [(); HOSTS].map(|()| start_host(&cell, "example/", EXAMPLE_CRONTAB)),
    );
}

/// Runs the library's recipe for a nightly job over one quarantine after the routine.
pub(super) fn run_recipe(mut cell: Cell) {
    cell.await_routine();
    thread::sleep(cell.quarantine);
    let builder =
        builder(&cell).key_prefix("recipe/").restart_guard(RestartGuard::Always).ttl_max(TTL);
    let lockers = [(); HOSTS].map(|()| builder.clone().connect().expect("a locker"));
    let runs = AtomicUsize::new(0);
    thread::scope(|scope| {
        for locker in &lockers {
            spawn(scope, cell.name.clone(), || {
                runs.fetch_add(once::run_host(locker).into(), SeqCst);
            });
        }
    });
    assert_eq!(runs.into_inner(), 1, "runs of the job");
}

/// Starts the line of `crontab` on the cell's nodes, with a job that prints `ran`.
fn start_host(cell: &Cell, prefix: &str, crontab: &str) -> Running {
    let (exports, line) = parse_crontab(crontab);
    let line = line.strip_prefix("quorlock ").expect("the command");
    let (args, _job) = line.rsplit_once(' ').expect("a job");
    let resource = args.split(' ').rfind(|word| *word != "--").expect("a resource");
    assert!(KEYS.contains(&&*format!("{prefix}{resource}")), "KEYS lacks {prefix}{resource}");
    let nodes = cell.urls.join(" ");
    let script = format!("{exports}export QUORLOCK_NODES='{nodes}'\nexec \"$0\" {args} echo ran");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_quorlock")]).stdin(Stdio::null());
    shell.env("XDG_CONFIG_HOME", "/no/such/folder").env("QUORLOCK_KEY_PREFIX", prefix);
    shell.env("QUORLOCK_NODE_TIMEOUT", "10s").env("QUORLOCK_CONNECT_TIMEOUT", "10s");
    start(shell.env("QUORLOCK_TTL_MAX", TTL.as_secs().to_string()))
}

#[track_caller]
fn assert_runs_once<const N: usize>(job: &str, hosts: [Running; N]) {
    let outputs = hosts.map(Running::output);
    let printed: String = outputs.iter().map(stdout).collect();
    assert_eq!(printed, "ran\n", "{job} must run once: {outputs:?}");
    for output in &outputs {
        assert_code(output, 0);
    }
}
