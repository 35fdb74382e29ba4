//! An example order-shipping service that runs on many machines. Each module is a recipe for one
//! locking task.

pub mod accounts;
pub mod migration;
pub mod orders;
pub mod settings;
pub mod web;

pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;
