//! Tests of the public API, mostly on real servers.

mod adopting;
mod basics;
mod batches;
mod closing;
mod costs;
mod defaults;
mod errors;
mod event_loop;
mod fairness;
mod futures;
mod guard_run;
mod inspect;
mod invalid_input;
mod late_results;
mod leader;
mod local;
mod local_waiters;
mod lock_kinds;
mod locker;
mod min_hold;
mod mock_cluster;
mod nested;
mod other_data;
mod outages;
mod own_tokens;
mod queue_status;
#[cfg(feature = "tokio")]
mod runtime;
mod script_cache;
mod sharded;
mod shortening;
mod shutdown;
mod startup;
mod testing;
mod upgrades;
mod waiting;
