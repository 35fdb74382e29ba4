//! Transfers money between two accounts. Both are locked together or not at all, so there is no
//! lock order to get wrong, and one fencing token covers both.

use std::time::Duration;

use quorlock::{Fencing, FencingToken, Locker};
use rusqlite::{Connection, TransactionBehavior, params};

use crate::Result;

/// Transfers `amount` under a lock on both accounts. Returns `false` if the balance is too low or a
/// later lock holder has already changed either account.
pub fn transfer(
    locker: &Locker,
    database: &mut Connection,
    [from, to]: [&str; 2],
    amount: i64,
) -> Result<bool> {
    let accounts = [from, to].map(|account| format!("accounts/{account}"));
    let request = locker.lock_all(&accounts).timeout(Duration::from_secs(60));
    let guard = request.fencing(Fencing::Confirmed).acquire()?;
    // Slow work that reads both accounts would go here.
    book(database, guard.fencing_token().ok_or("no token")?, [from, to], amount)
}

/// Records the transfer in one transaction. `fence` must come from a lock on both accounts.
pub fn book(
    database: &mut Connection,
    fence: FencingToken,
    [from, to]: [&str; 2],
    amount: i64,
) -> Result<bool> {
    let fence = fence.to_i64();
    let change = database.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let taken = change.execute(TAKE, params![fence, amount, from])?;
    let given = change.execute(GIVE, params![fence, amount, to])?;
    // Without a commit, dropping the transaction rolls it back.
    if taken + given == 2 {
        change.commit()?;
    }
    Ok(taken + given == 2)
}

const TAKE: &str = "UPDATE accounts SET fence = $1, balance = balance - $2 WHERE id = $3 AND fence <= $1 AND balance >= $2;";
const GIVE: &str =
    "UPDATE accounts SET fence = $1, balance = balance + $2 WHERE id = $3 AND fence <= $1;";

#[test]
fn the_manual_has_the_same_statements() {
    let manual = include_str!("../../../src/manual/fencing.md");
    assert!(manual.contains(TAKE) && manual.contains(&GIVE.replace("$3", "$4")));
}
