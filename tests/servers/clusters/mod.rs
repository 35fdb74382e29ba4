//! Real Redis Clusters used as nodes, including slot migration and failover.

mod defence;
mod failover;
mod inspect;
mod locks;
mod migration;
mod operations;
mod plain;
mod quarantine;
#[cfg(feature = "tls-ring")]
mod tls;
mod waiting;
