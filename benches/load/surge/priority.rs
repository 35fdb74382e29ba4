//! Lets the callers of a surge run ahead of their lockers' threads.
//!
//! The callers of a whole fleet share one thread, and each locker has one of its own. If they fill
//! their core, the callers get only one thread's share. They can then notice a grant seconds late,
//! which would count against the lockers. In a real fleet, each caller has its own machine.

use crate::Result;

/// Lowers the priority of the lockers' threads in this process. Fails if there are none.
#[cfg(target_os = "linux")]
pub fn lower_locker_threads() -> Result<()> {
    use std::fs;

    use rustix::process::{Pid, setpriority_process};

    /// The lowest priority. Fifty such threads together get almost the share of an ordinary one.
    const NICENESS: i32 = 19;

    let mut lowered = 0;
    for task in fs::read_dir("/proc/self/task")? {
        let task = task?;
        // A thread of an earlier surge may have ended meanwhile.
        let name = fs::read_to_string(task.path().join("comm")).unwrap_or_default();
        if name.trim_end() == "quorlock" {
            let id = task.file_name().to_string_lossy().parse()?;
            match setpriority_process(Pid::from_raw(id), NICENESS) {
                Ok(()) => lowered += 1,
                Err(rustix::io::Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    if lowered == 0 {
        return Err("no locker thread was found".into());
    }
    Ok(())
}

/// Does nothing, because only Linux gives each thread its own niceness.
#[cfg(not(target_os = "linux"))]
pub fn lower_locker_threads() -> Result<()> {
    Ok(())
}
