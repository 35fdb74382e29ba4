//! Queries that inspect nodes and keys for status listings and health checks.

pub(crate) mod atomicity_query;
pub(super) mod key_list;
pub(crate) mod key_query;
pub(crate) mod key_search;
pub(crate) mod node_query;
pub(crate) mod pubsub_query;
pub(crate) mod queue_query;
