//! Moves a run into its own network namespace, where servers can have an address other than
//! loopback without being exposed.

use std::{
    env,
    process::{self, Command, Stdio},
};

use crate::child::{set_up_namespace, unshare};

const IN_NAMESPACE: &str = "QUORLOCK_OVERLAPS_IN_NAMESPACE";
/// Marks the child's summary, because a test harness prints to stdout too.
const SUMMARY: &str = "summary of the overlaps: ";

/// Calls `check` with `true` in a child process that has a namespace, or else with `false` in this
/// process. `again` completes the child's command.
pub(super) fn run(
    again: impl FnOnce(Command) -> Command,
    check: impl FnOnce(bool) -> Result<String, String>,
) -> Result<String, String> {
    if env::var_os(IN_NAMESPACE).is_some() {
        set_up_namespace();
        let result = check(true);
        let (Ok(summary) | Err(summary)) = &result;
        println!("{SUMMARY}{summary}");
        process::exit(i32::from(result.is_err()));
    }
    let Some(unshare) = unshare() else {
        return check(false);
    };
    let mut child = again(unshare);
    child.env(IN_NAMESPACE, "1").stdin(Stdio::null()).stderr(Stdio::inherit());
    let output = child.output().expect("`unshare` starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let Some((_, summary)) = stdout.split_once(SUMMARY) else {
        return Err(format!("the scenes ended without a summary ({})", output.status));
    };
    let summary = summary.trim_end().to_owned();
    if output.status.success() { Ok(summary) } else { Err(summary) }
}
