//! Schema migration during a deployment. All instances start at once; one migrates while the others
//! wait for it.

use std::time::Duration;

use quorlock::Locker;
use rusqlite::{Connection, TransactionBehavior};

use crate::Result;

/// Applies any pending migration steps, and returns how many this instance applied. Every instance
/// calls this before it starts serving.
pub fn migrate(locker: &Locker, database: &mut Connection) -> Result<usize> {
    let request = locker.lock("orders/migration").timeout(Duration::from_secs(600));
    let guard = request.acquire()?;
    let mut steps = 0;
    while take_step(database)? {
        steps += 1;
    }
    drop(guard); // Losing the lock is harmless, because each step is a transaction.
    Ok(steps)
}

/// Applies the next step, or returns `false` if none is left.
///
/// The step and the new schema version are committed in one transaction. After a crash the next
/// instance continues from there, and an instance that was paused past the lock's expiry cannot
/// repeat a step.
fn take_step(database: &mut Connection) -> Result<bool> {
    let change = database.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let taken: u16 = change.pragma_query_value(None, "user_version", |row| row.get(0))?;
    let Some(step) = STEPS.get(usize::from(taken)) else { return Ok(false) };
    change.execute_batch(step)?;
    change.pragma_update(None, "user_version", taken + 1)?;
    change.commit()?;
    Ok(true)
}

const STEPS: [&str; 2] = [
    "CREATE TABLE orders (id TEXT PRIMARY KEY, state TEXT NOT NULL)",
    "ALTER TABLE orders ADD COLUMN fence BIGINT NOT NULL DEFAULT 0",
];
