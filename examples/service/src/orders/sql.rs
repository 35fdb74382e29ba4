//! An order store in a PostgreSQL or SQLite table.

use quorlock::FencingToken;
use rusqlite::{OptionalExtension, params};

use super::Orders;
use crate::Result;

// Each operation is a single statement, so the token check and the update are atomic.
const READ: &str = "UPDATE orders SET fence = $1 WHERE id = $2 AND fence <= $1 RETURNING state;";
const WRITE: &str = "UPDATE orders SET fence = $1, state = $2 WHERE id = $3 AND fence <= $1;";

impl Orders for postgres::Client {
    fn read(&mut self, id: &str, fence: FencingToken) -> Result<Option<String>> {
        let row = self.query_opt(READ, &[&fence.to_i64(), &id])?;
        Ok(row.map(|row| row.get("state")))
    }

    fn write(&mut self, id: &str, fence: FencingToken, state: &str) -> Result<bool> {
        Ok(self.execute(WRITE, &[&fence.to_i64(), &state, &id])? == 1)
    }
}

impl Orders for rusqlite::Connection {
    fn read(&mut self, id: &str, fence: FencingToken) -> Result<Option<String>> {
        let state = self.query_row(READ, params![fence.to_i64(), id], |row| row.get("state"));
        Ok(state.optional()?)
    }

    fn write(&mut self, id: &str, fence: FencingToken, state: &str) -> Result<bool> {
        Ok(self.execute(WRITE, params![fence.to_i64(), state, id])? == 1)
    }
}

#[test]
fn the_manual_has_the_same_statements() {
    let manual = include_str!("../../../../src/manual/fencing.md");
    assert!(manual.contains(READ) && manual.contains(WRITE));
}
