//! TLS for node connections. rustls does the cryptography and this module does the I/O.
//!
//! The layers above the driver see only plaintext. Without the `tls` feature, the types cannot be
//! constructed.

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod certificate;
#[cfg(feature = "tls")]
mod channel;
#[cfg(feature = "tls")]
mod client;
#[cfg(feature = "tls")]
mod failure;
#[cfg(feature = "tls")]
mod pem;
#[cfg(all(feature = "internals", feature = "tls"))]
mod reading;
#[cfg(feature = "tls")]
mod rejection;
#[cfg(feature = "tls")]
mod verifier;

#[cfg(not(feature = "tls"))]
pub(super) use self::absent::{Channel, Client, encryption, explained};
#[cfg(all(feature = "internals", feature = "tls"))]
pub use self::reading::CertificateReading;
#[cfg(feature = "tls")]
pub(super) use self::{
    certificate::encryption, channel::Channel, client::Client, failure::explained,
};
