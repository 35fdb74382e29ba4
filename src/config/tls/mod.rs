//! TLS settings. Without the `tls` feature, [`Tls`] is an uninhabited type, so other code can use
//! `Option<Tls>` without conditional compilation.

#[cfg(not(feature = "tls"))]
mod disabled;
#[cfg(feature = "tls")]
mod enabled;
#[cfg(feature = "tls")]
mod fingerprint;

#[cfg(not(feature = "tls"))]
pub(crate) use self::disabled::Tls;
#[cfg(feature = "tls")]
pub(crate) use self::enabled::Pem;
#[cfg(feature = "tls")]
pub use self::enabled::Tls;
