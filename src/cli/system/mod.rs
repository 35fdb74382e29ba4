//! Operating system support that is independent of locks: signals, the terminal, the process tree
//! and the process's identity.

pub(crate) mod children;
pub(crate) mod identity;
pub(crate) mod processes;
pub(crate) mod ps;
pub(crate) mod signals;
pub(crate) mod terminal;
