//! Turns TLS failures into error messages that suggest a fix.
//!
//! While they pass through I/O code, rustls errors are wrapped in `io::Error`, as rustls itself
//! does.

use std::io;

use rustls::{AlertDescription, Error};

use super::rejection::Rejection;
use crate::error::NodeError;

/// Wraps a rustls error in an `io::Error`.
pub(super) fn failed(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Returns the error for a server that did not send a complete reply to the `ClientHello` in time.
pub(super) fn timeout_error() -> io::Error {
    let text = "the TLS handshake timed out; if the port does not use TLS, use redis://";
    io::Error::new(io::ErrorKind::TimedOut, text)
}

/// Returns the error for a server that closed the connection without an alert. A server at its
/// client limit does that, because it cannot send its error reply before the handshake.
pub(super) fn closed_in_handshake() -> io::Error {
    io::Error::new(
        io::ErrorKind::ConnectionAborted,
        "the server closed the connection during the TLS handshake; it may have reached its \
         client limit (maxclients), or its log may have the reason",
    )
}

/// Returns `true` if `error` shows that the peer has reset the connection.
pub(super) fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

/// Converts an I/O error to the error reported to callers. TLS failures that point to the
/// configuration, such as a rejected certificate, become `NodeError::Config`.
pub(crate) fn explained(error: io::Error) -> NodeError {
    let Some(tls) = error.get_ref().and_then(|error| error.downcast_ref::<Error>()) else {
        return error.into();
    };
    let text = match tls {
        Error::InvalidCertificate(fault) => Rejection::of(fault).to_string(),
        Error::AlertReceived(alert) => match describe_alert(*alert) {
            Some(text) => text,
            None => {
                return transient(&format!("the server sent the TLS alert {alert:?}; see its log"));
            }
        },
        Error::PeerIncompatible(why) => {
            format!(
                "the server's TLS settings are not supported ({why:?}); add TLSv1.3 to its `tls-protocols`"
            )
        }
        Error::InvalidMessage(_) => {
            return transient(
                "the server's reply is not valid TLS; check the port, or use redis:// for plain text",
            );
        }
        error => return transient(&format!("TLS error: {error}")),
    };
    NodeError::Config(text.into())
}

/// Returns an error for a TLS failure that may not recur on the next attempt.
fn transient(text: &str) -> NodeError {
    io::Error::new(io::ErrorKind::InvalidData, text).into()
}

/// Describes a TLS alert that usually calls for a configuration change. Returns `None` for any
/// other alert.
fn describe_alert(alert: AlertDescription) -> Option<String> {
    use AlertDescription as Alert;
    let rejected =
        |remedy| format!("the server rejected the client certificate ({alert:?}); {remedy}");
    Some(match alert {
        Alert::CertificateRequired => "the server requires a client certificate; set `cert` and `key`".into(),
        Alert::HandshakeFailure => {
            "the server rejected the TLS handshake; set `cert` and `key` if it requires a client \
             certificate, or check that it has an RSA, P-256, P-384 or Ed25519 key and allows an \
             ECDHE cipher suite with AES-GCM or ChaCha20"
                .into()
        }
        Alert::ProtocolVersion => {
            "the server supports none of the offered TLS versions; add TLSv1.3 to its `tls-protocols`".into()
        }
        Alert::UnrecognisedName => {
            "the server does not recognize the requested host name; set `server_name` to a name that \
             it serves"
                .into()
        }
        Alert::UnknownCA => rejected("use one issued by a CA in the server's `tls-ca-cert-file`"),
        Alert::CertificateExpired => rejected("renew it, or correct the server's clock"),
        Alert::CertificateRevoked => rejected("replace it"),
        Alert::UnsupportedCertificate => rejected("reissue it with extendedKeyUsage=clientAuth"),
        Alert::AccessDenied
        | Alert::BadCertificate
        | Alert::CertificateUnknown
        | Alert::DecryptError => rejected("check its issuer and start date, and see the server's log"),
        _ => return None,
    })
}
