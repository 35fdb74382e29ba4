//! Locker configuration. A [`Builder`] holds the caller's raw settings, and `Builder::parse`
//! validates them into a `Config`, which the rest of the crate trusts without further checks.
//!
//! Validation does no I/O and reads no clock. It therefore treats two names of one server
//! (`localhost` and `127.0.0.1`) as two nodes. Only a connection can show that they are the same.
//! The files that a configuration names are read later, through [`FileKind`].

mod address;
mod builder;
mod checked;
mod credentials;
mod duration;
mod file;
mod keep_alive;
mod label;
mod naming;
mod node;
mod restart_guard;
mod retry;
#[cfg(feature = "serde")]
mod settings;
mod tls;
mod url;

#[doc(hidden)]
pub use self::credentials::{Credentials, Secret};
#[cfg(feature = "serde")]
pub use self::settings::Settings;
#[cfg(feature = "tls")]
pub(crate) use self::tls::Pem;
#[cfg(feature = "tls")]
pub use self::tls::Tls;
#[cfg(not(feature = "tls"))]
pub(crate) use self::tls::Tls;
pub(crate) use self::{
    address::{Address, Host},
    checked::Config,
    keep_alive::Upkeep,
    naming::Naming,
};
pub use self::{
    builder::Builder,
    duration::{ParseDurationError, parse_duration},
    file::FileKind,
    keep_alive::KeepAlive,
    node::NodeConfig,
    restart_guard::RestartGuard,
    retry::RetryPolicy,
};
