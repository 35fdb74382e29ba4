//! Settings that many instances read under a shared lock and one at a time changes under an
//! exclusive lock.
//!
//! The row stores two fencing tokens: the highest of any writer and the highest of any reader.
//! Concurrent readers can have different tokens, so a reader is only checked against writers, while
//! a writer is checked against both.

use quorlock::FencingToken;
use rusqlite::{Connection, OptionalExtension, params};

use crate::Result;

/// Reads the settings with the token of a shared lock. Returns `None` if a later writer has changed
/// them.
pub fn read(database: &Connection, fence: FencingToken) -> Result<Option<String>> {
    Ok(database.query_row(READ, [fence.to_i64()], |row| row.get("value")).optional()?)
}

/// Changes the settings with the token of an exclusive lock. Returns `false` if a later holder has
/// read or changed them.
pub fn change(database: &Connection, fence: FencingToken, value: &str) -> Result<bool> {
    Ok(database.execute(CHANGE, params![fence.to_i64(), value])? == 1)
}

const READ: &str = "UPDATE settings SET reader = CASE WHEN reader < $1 THEN $1 ELSE reader END WHERE fence <= $1 RETURNING value;";
const CHANGE: &str =
    "UPDATE settings SET fence = $1, value = $2 WHERE fence <= $1 AND reader <= $1;";

#[test]
fn the_manual_has_the_same_statements() {
    let manual = include_str!("../../../src/manual/fencing.md");
    assert!(manual.contains(READ) && manual.contains(CHANGE));
}
