//! Gives the servers one core and the clients another, so that a surge is the same on any machine.
//!
//! Only Linux lets a thread choose its cores. Elsewhere, the system chooses.

use crate::Result;

/// Runs `measure` on the servers from `start`. Their processes inherit the core of this thread.
#[cfg(target_os = "linux")]
pub fn apart<S, T>(
    start: impl FnOnce() -> Result<S>,
    measure: impl FnOnce(S) -> Result<T>,
) -> Result<T> {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

    let allowed = sched_getaffinity(None)?;
    let cores: Vec<_> = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect();
    let move_to = |core| {
        let mut set = CpuSet::new();
        set.set(core);
        sched_setaffinity(None, &set)
    };
    let run = || {
        move_to(cores[0])?;
        let servers = start()?;
        move_to(cores[cores.len() - 1])?;
        measure(servers)
    };
    let result = run();
    sched_setaffinity(None, &allowed)?;
    result
}

/// Runs `measure` on the servers from `start`.
#[cfg(not(target_os = "linux"))]
pub fn apart<S, T>(
    start: impl FnOnce() -> Result<S>,
    measure: impl FnOnce(S) -> Result<T>,
) -> Result<T> {
    measure(start()?)
}
