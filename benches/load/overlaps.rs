//! The long run of the scenes in which no work may overlap with the default settings.

use std::{env, path::Path};

use test_support::overlaps::{
    Run,
    sized::{self, Scene},
};

use crate::{Result, table::Row, targets::Target};

/// The row called [`NAME`] must be the first, because its child process selects it by that word.
pub const OVERLAPS: &[Target] = &[
    (NAME, check),
    ("overlaps-small", |row| note(sized::check_all(Scene::SMALL, sized::SMALL_AT_ONCE), row)),
    ("overlaps-large", |row| note(sized::check_all(Scene::LARGE, 1), row)),
    ("held-100000-flush", |row| note(Scene::HUGE_FLUSH.check(), row)),
    ("held-100000-restart", |row| note(Scene::HUGE_RESTART.check(), row)),
];

const NAME: &str = "overlaps";
/// 72 acts, which have every event on every type of node and take about four minutes.
const SCENES: u64 = 1008;
/// More acts at once would delay the holders on two cores.
const ACTS_AT_ONCE: u32 = 14;
/// The variable in which `scripts/load.sh` passes the path of the command.
const COMMAND: &str = "QUORLOCK_LOAD_COMMAND";

fn check(row: &mut Row) -> Result<()> {
    let program = env::current_exe()?;
    let command =
        env::var_os(COMMAND).ok_or_else(|| format!("{COMMAND} is not set; run `make load`"))?;
    let run =
        Run { scenes: SCENES, acts_at_once: ACTS_AT_ONCE, command: Some(Path::new(&command)) };
    let result = run.check(|mut unshare| {
        unshare.arg(program).arg(NAME);
        unshare
    });
    note(result, row)
}

/// Adds the scenes' summary to `row`. A wrong scene is an error, so steal time does not excuse it.
/// The scenes measure their own stalls.
fn note(result: std::result::Result<String, String>, row: &mut Row) -> Result<()> {
    row.note(result?);
    Ok(())
}
