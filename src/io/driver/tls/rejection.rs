//! Explains why a server certificate was rejected and how to fix it.

use std::{fmt, sync::Arc, time::Duration};

use der::DateTime;
use rustls::{CertificateError, Error, OtherError, pki_types::UnixTime};

use super::certificate::Certificate;
use crate::text::{printable, truncated};

/// The complete error message for a rejected server certificate.
#[derive(Clone, Debug)]
pub(super) struct Rejection(String);

/// Facts about a rejected certificate. None are known if the user's own rustls configuration
/// rejected it.
#[derive(Debug, Default)]
pub(super) struct Presented<'a> {
    pub(super) certificate: Option<Certificate<'a>>,
    pub(super) fingerprint: Option<String>,
    pub(super) is_self_signed: bool,
}

impl Rejection {
    /// Explains an error from any verifier.
    pub(super) fn of(fault: &CertificateError) -> Self {
        let explained = match fault {
            CertificateError::Other(OtherError(error)) => error.downcast_ref().cloned(),
            _ => None,
        };
        explained.unwrap_or_else(|| Self::invalid(fault, &Presented::default()))
    }

    /// Explains an error from standard verification.
    pub(super) fn invalid(fault: &CertificateError, presented: &Presented<'_>) -> Self {
        if let Some(text) = presented.date_or_name_error(fault) {
            return Self(text);
        }
        let (cause, remedy) = presented.trust_error(fault);
        let pin = presented.fingerprint.as_ref().map(|fingerprint| {
            format!(", or confirm its SHA-256 fingerprint on the server and set pin={fingerprint}")
        });
        Self(format!("the server certificate {cause}; {remedy}{}", pin.unwrap_or_default()))
    }

    pub(super) fn not_pinned(fingerprint: &str) -> Self {
        Self(format!(
            "the server certificate matches no `pin`; if it was replaced, confirm its SHA-256 \
             fingerprint on the server and add pin={fingerprint}"
        ))
    }

    /// Explains why the server's signature of the handshake could not be verified.
    pub(super) fn bad_handshake_signature(certificate: Option<&Certificate<'_>>) -> Self {
        Self(match certificate.and_then(Certificate::rsa_bits) {
            Some(bits) if !(2048..=8192).contains(&bits) => format!(
                "the server certificate has an unsupported {bits}-bit RSA key; reissue it with an \
                 RSA key of 2048 to 8192 bits or an ECDSA P-256 key"
            ),
            _ => "the server did not prove that it has the private key of its certificate; check \
                  its `tls-key-file`, and whether another host intercepts the connection"
                .into(),
        })
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Rejection {}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        CertificateError::Other(OtherError(Arc::new(rejection))).into()
    }
}

impl Presented<'_> {
    /// Describes the errors for which a pin would only hide a mistake.
    fn date_or_name_error(&self, fault: &CertificateError) -> Option<String> {
        let validity = self.certificate.as_ref().and_then(Certificate::validity);
        // The verifier does not report which certificate of the chain has the offending date.
        let subject = |own: Option<Duration>, offending: &UnixTime| match own {
            Some(own) if own.as_secs() != offending.as_secs() => {
                "a CA certificate in the server's chain"
            }
            _ => "the server certificate",
        };
        Some(match fault {
            CertificateError::ExpiredContext { time, not_after } => format!(
                "{} expired on {}; renew it, or correct the local clock, which reads {}",
                subject(validity.map(|(_, to)| to), not_after),
                date(*not_after),
                date(*time)
            ),
            CertificateError::NotValidYetContext { time, not_before } => format!(
                "{} is not valid before {}; reissue it, or correct the local clock, which reads {}",
                subject(validity.map(|(from, _)| from), not_before),
                date(*not_before),
                date(*time)
            ),
            CertificateError::NotValidForNameContext { expected, presented }
                if !presented.is_empty() =>
            {
                format!(
                    "the server certificate is valid for {}, but not for {}; set `server_name` to \
                     a name that it covers, or reissue it",
                    names(presented),
                    expected.to_str()
                )
            }
            CertificateError::Revoked => "the server certificate is revoked; replace it".into(),
            _ => return None,
        })
    }

    /// Returns the cause and the remedy of an error for which a pin is an alternative.
    fn trust_error(&self, fault: &CertificateError) -> (String, &'static str) {
        use CertificateError as Fault;
        // rustls does not export the type of the errors in `Other`, so match their debug output.
        let is = |name| matches!(fault, Fault::Other(error) if format!("{error:?}").contains(name));
        let certificate = self.certificate.as_ref();
        let quoted = |prefix, name: Option<String>| {
            name.map_or_default(|name| format!("{prefix}\"{name}\""))
        };
        let (cause, remedy) = match fault {
            _ if is("UnsupportedCertVersion") && certificate.is_some_and(|it| it.version == 3) => (
                "has an X.509 v1 CA in its chain, which is accepted only as a trusted root",
                "add that CA's certificate to `ca`",
            ),
            _ if is("UnsupportedCertVersion") => (
                "is not X.509 v3 (v1 has no subjectAltName)",
                "reissue it with a subjectAltName extension",
            ),
            _ if is("CaUsedAsEndEntity") && self.is_self_signed => {
                ("is self-signed and marked as a CA", "use a certificate that a CA issued")
            }
            _ if is("CaUsedAsEndEntity") => {
                ("is a CA certificate", "reissue it with basicConstraints=CA:FALSE")
            }
            _ if is("EndEntityUsedAsCa") => (
                "was issued by a certificate that is not a CA",
                "reissue its issuer with basicConstraints=CA:TRUE",
            ),
            Fault::UnknownIssuer | Fault::BadSignature if self.is_self_signed => {
                ("is self-signed", "use a certificate that a CA issued")
            }
            Fault::UnknownIssuer => {
                let issuer = quoted(" ", certificate.and_then(Certificate::issuer_name));
                let remedy = "set `ca` to a file with that CA's certificate";
                return (format!("was issued by an untrusted CA{issuer}"), remedy);
            }
            Fault::BadSignature => (
                "has a signature that the trusted CA of the same name does not verify",
                "set `ca` to the CA that issued it (an RSA key needs at least 2048 bits)",
            ),
            Fault::NotValidForNameContext { .. } => {
                let name = quoted(" ", certificate.and_then(Certificate::common_name));
                let cause = format!("has no subjectAltName, and its common name{name} is ignored");
                return (cause, "reissue it with a subjectAltName extension");
            }
            Fault::UnsupportedSignatureAlgorithmContext { .. }
            | Fault::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => (
                "or its chain is signed with an unsupported algorithm, such as SHA-1 or ECDSA P-521",
                "reissue it with SHA-256 and a CA key of type RSA, P-256, P-384 or Ed25519",
            ),
            Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. } => (
                "does not allow server authentication",
                "reissue it with extendedKeyUsage=serverAuth",
            ),
            _ if is("UnsupportedCriticalExtension") => {
                ("has an unsupported critical extension", "reissue it without that extension")
            }
            _ if is("NameConstraintViolation") => {
                ("has a name that its CA may not certify", "reissue it within the name constraints")
            }
            Fault::BadEncoding => ("is not valid DER-encoded X.509", "reissue it"),
            Fault::Other(error) => return (format!("is invalid ({error})"), "reissue it"),
            fault => return (format!("is invalid ({fault})"), "reissue it"),
        };
        (cause.into(), remedy)
    }
}

/// Formats a certificate's names, which rustls presents as `DnsName("a.example")` or
/// `IpAddress(10.0.0.1)`.
fn names(presented: &[String]) -> String {
    let plain = |name: &String| {
        let inner = name.split_once('(').map_or(&**name, |(_, inner)| inner);
        truncated(&printable(inner.trim_matches([')', '"']))).into_owned()
    };
    let shown = presented.iter().take(NAMES_MAX).map(plain).collect::<Vec<_>>().join(", ");
    match presented.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Formats a time as `2026-01-31 23:59 UTC`.
fn date(time: UnixTime) -> String {
    // The largest date is the end of the year 9999.
    let time = DateTime::from_unix_duration(Duration::from_secs(time.as_secs()));
    let time = time.unwrap_or(DateTime::INFINITY);
    format!(
        "{}-{:02}-{:02} {:02}:{:02} UTC",
        time.year(),
        time.month(),
        time.day(),
        time.hour(),
        time.minutes()
    )
}

/// Maximum number of names in a message. A shared certificate can have hundreds.
const NAMES_MAX: usize = 8;

#[cfg(test)]
mod tests {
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
