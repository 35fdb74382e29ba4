//! The users of a cell. Each prepares, lets the routine run, and asserts what it has cost.

mod cron;
mod holder;
mod leader;
mod service;

use std::time::Duration;

use quorlock::Builder;
use test_support::unhurried;

use super::{TTL, cell::Cell};
use crate::recipes::configurations::TIMEOUT_MARGIN;

type User = fn(Cell);

pub(super) const ALL: [(&str, User); 6] = [
    ("holder", holder::run),
    ("service", service::run),
    ("leader", leader::run),
    ("cron fleet", cron::run_fleet),
    ("example crontab", cron::run_example),
    ("nightly recipe", cron::run_recipe),
];

pub(super) const LEADER_KEY: &str = "scheduler";

/// A key in each hash slot that the users lock.
pub(super) const KEYS: [&str; 6] =
    ["{orders}", LEADER_KEY, "old/backup", "new/backup", "example/backup", "recipe/nightly"];

/// The timeout that the runbook recommends.
const TIMEOUT: Duration = TTL.saturating_add(TIMEOUT_MARGIN);

/// Returns a builder with the default restart guard and no `ttl_max`.
fn builder(cell: &Cell) -> Builder {
    unhurried().nodes(&cell.urls).ttl(TTL).timeout(TIMEOUT)
}
