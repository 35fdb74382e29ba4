//! Turns TLS failures into error messages that suggest a fix.
//!
//! While they pass through I/O code, rustls errors are wrapped in `io::Error`, as rustls itself
//! does.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, pki_types::UnixTime};

use crate::error::NodeError;

/// Wraps a rustls error in an `io::Error`.
pub(super) fn failed(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Returns the error for a server that did not send a complete reply to the `ClientHello` in time.
pub(super) fn timeout_error() -> io::Error {
    let text = "no whole answer to the TLS greeting in time: does this port speak TLS?";
    io::Error::new(io::ErrorKind::TimedOut, text)
}

pub(super) fn closed_in_handshake() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "hung up in the TLS handshake")
}

/// Converts an I/O error to the error reported to callers. TLS failures that point to the
/// configuration, such as a rejected certificate, become `NodeError::Config`.
pub(crate) fn explained(error: io::Error) -> NodeError {
    let Some(tls) = error.get_ref().and_then(|error| error.downcast_ref::<Error>()) else {
        return error.into();
    };
    let text = match tls {
        Error::InvalidCertificate(fault) => describe_certificate_error(fault),
        Error::AlertReceived(alert) => match describe_alert(*alert) {
            Some(text) => text,
            None => return transient(&format!("the node ended TLS: {alert:?}")),
        },
        Error::PeerIncompatible(why) => {
            format!("the node and we have no version or cipher of TLS in common ({why:?})")
        }
        Error::InvalidMessage(_) => {
            return transient(
                "it answers the TLS greeting with something else: does this port speak TLS?",
            );
        }
        error => return transient(&format!("TLS: {error}")),
    };
    NodeError::Config(text.into())
}

/// Returns an error for a TLS failure that may not recur on the next attempt.
fn transient(text: &str) -> NodeError {
    io::Error::new(io::ErrorKind::InvalidData, text).into()
}

fn describe_certificate_error(fault: &CertificateError) -> String {
    match fault {
        CertificateError::UnknownIssuer => {
            "the node's certificate is from an authority that is not trusted: `ca` is to name that authority's own".into()
        }
        CertificateError::ExpiredContext { time, not_after } => {
            format!("the node's certificate expired on {}; our clock says {}", date(*not_after), date(*time))
        }
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "the node's certificate is not valid before {}; our clock says {}",
            date(*not_before),
            date(*time)
        ),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "the node's certificate is for {}, and not for {}: `server_name` says what to expect",
            names(presented),
            expected.to_str()
        ),
        // The verifier's error type is not exported by rustls, so match its debug output.
        fault if format!("{fault:?}").contains("CaUsedAsEndEntity") => {
            "the node's certificate is an authority's, or its own: it takes one that an authority has issued, \
             which is then what `ca` names"
                .into()
        }
        fault => format!("the node's certificate is refused: {fault}"),
    }
}

/// Formats a certificate's names, which rustls presents as `DnsName("a.example")` or
/// `IpAddress(10.0.0.1)`.
fn names(presented: &[String]) -> String {
    let plain = |name: &String| {
        let inner = name.split_once('(').map_or(&**name, |(_, inner)| inner);
        inner.trim_matches([')', '"']).to_owned()
    };
    let names: Vec<_> = presented.iter().map(plain).collect();
    if names.is_empty() { "no name".into() } else { names.join(", ") }
}

/// Describes a TLS alert that usually calls for a configuration change. Returns `None` for any
/// other alert.
fn describe_alert(alert: AlertDescription) -> Option<String> {
    use AlertDescription as Alert;
    Some(match alert {
        Alert::CertificateRequired => "the node wants a certificate of ours: `cert` and `key` say which".into(),
        Alert::HandshakeFailure => {
            "the node refuses the handshake: it may want a certificate of ours (`cert`, `key`), or have no cipher \
             in common with us"
                .into()
        }
        Alert::ProtocolVersion => "the node and we have no version of TLS in common".into(),
        Alert::UnrecognisedName => "the node does not know the name that it is asked for (`server_name`)".into(),
        Alert::AccessDenied
        | Alert::BadCertificate
        | Alert::CertificateExpired
        | Alert::CertificateRevoked
        | Alert::CertificateUnknown
        | Alert::DecryptError
        | Alert::UnknownCA
        | Alert::UnsupportedCertificate => format!("the node refuses our certificate: {alert:?}"),
        _ => return None,
    })
}

/// Formats a time as `2026-01-31 23:59 UTC`.
fn date(time: UnixTime) -> String {
    let minutes = time.as_secs() / 60;
    let (mut days, minutes) = (minutes / (24 * 60), minutes % (24 * 60));
    let is_leap = |year: u64| year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let (mut year, mut month) = (1970, 1);
    loop {
        let february = 28 + u64::from(is_leap(year));
        let len = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][month - 1];
        if days < len {
            return format!(
                "{year}-{month:02}-{:02} {:02}:{:02} UTC",
                days + 1,
                minutes / 60,
                minutes % 60
            );
        }
        days -= len;
        (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn dates_match_the_calendar() {
        for (secs, text) in [
            (0, "1970-01-01 00:00 UTC"),
            (951_782_399, "2000-02-28 23:59 UTC"),
            (951_782_400, "2000-02-29 00:00 UTC"),
            (1_798_761_599, "2026-12-31 23:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00 UTC"),
        ] {
            assert_eq!(date(UnixTime::since_unix_epoch(Duration::from_secs(secs))), text);
        }
    }
}
