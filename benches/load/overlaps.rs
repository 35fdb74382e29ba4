//! The long run of the scenes in which no work may overlap with the default settings.

use std::env;

use test_support::overlaps::Run;

use crate::{Result, table::Row, targets::Target};

pub const OVERLAPS: &[Target] = &[(NAME, check)];

const NAME: &str = "overlaps";
/// Every event on every type of node and address, in about three minutes. More acts at once would
/// delay the holders on two cores.
const RUN: Run = Run { scenes: 1000, acts_at_once: 14 };

/// An overlap is an error, so steal time does not excuse it. The scenes measure their own stalls.
fn check(row: &mut Row) -> Result<()> {
    let program = env::current_exe()?;
    let summary = RUN.check(|mut unshare| {
        unshare.arg(program).arg(NAME);
        unshare
    })?;
    row.note(summary);
    Ok(())
}
