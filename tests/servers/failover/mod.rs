//! Nodes that fail over, with real and with scripted sentinels.

mod addresses;
mod distant;
mod fake_sentinels;
mod held;
mod idle;
mod quarantine;
mod repair;
#[cfg(feature = "tls-ring")]
mod tls;
mod under_load;
mod unreplicated;

pub(crate) use test_support::fleet;
