//! The long run of the scenes that check waits against the clock.

use test_support::scenes::Run;

use crate::{Result, table::Row, targets::Target};

pub const SCENES: &[Target] = &[("scenes", check)];

/// Every combination of fault, delay and traffic twice, in about three minutes. More scenes at once
/// would delay each other on two cores.
const RUN: Run = Run { scenes: 400, at_once: 14 };

/// A wrong wait is an error, so steal time does not excuse it. The scenes measure their own stalls.
fn check(row: &mut Row) -> Result<()> {
    row.note(RUN.check()?.to_string());
    Ok(())
}
