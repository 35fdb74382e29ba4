//! Reads the fields of an X.509 certificate of any version, for reports and error messages, and to
//! get the public key of a pinned certificate or of the client certificate.
//!
//! This parser never decides whether a certificate is trusted.

use std::{
    io,
    time::{Duration, SystemTime},
};

use rustls::{
    ClientConnection, StreamOwned,
    pki_types::{SignatureVerificationAlgorithm, alg_id},
};

use crate::{text::truncated, types::Encryption};

/// Describes the TLS version and server certificate of a connection whose handshake has finished.
/// Returns `None` if they cannot be determined, for example because the certificate cannot be
/// parsed.
pub(crate) fn encryption<S>(stream: &StreamOwned<ClientConnection, S>) -> Option<Encryption>
where
    S: io::Read + io::Write,
{
    let version = format!("{:?}", stream.conn.protocol_version()?).replace('_', ".");
    let certificate = Certificate::parse(stream.conn.peer_certificates()?.first()?)?;
    let (from, to) = certificate.validity()?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(Encryption {
        version: version.into(),
        issuer: certificate.issuer_name().unwrap_or_default().into(),
        left: to.saturating_sub(now),
        lifetime: to.saturating_sub(from),
    })
}

/// The fields of a DER certificate (RFC 5280, section 4.1).
#[derive(Debug)]
pub(super) struct Certificate<'a> {
    /// The X.509 version, from 1.
    pub(super) version: u8,
    /// The encoded `SubjectPublicKeyInfo`, including its tag and length.
    pub(super) key_info: &'a [u8],
    key_algorithm: &'a [u8],
    key: &'a [u8],
    issuer: &'a [u8],
    subject: &'a [u8],
    validity: &'a [u8],
    /// The encoded part of the certificate that the issuer signed.
    signed: &'a [u8],
    signature_algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (_, outer, _) = value(der)?;
        let (_, fields, after_signed) = value(outer)?;
        let (_, signature_algorithm, signature) = value(after_signed)?;
        // Version 1 is the default, so its certificates omit the field.
        let (version, fields) = match value(fields)? {
            (VERSION, version, rest) => (value(version)?.1.first()?.checked_add(1)?, rest),
            _ => (1, fields),
        };
        let (_, _serial_number, fields) = value(fields)?;
        let (_, _signature_algorithm, fields) = value(fields)?;
        let (_, issuer, fields) = value(fields)?;
        let (_, validity, fields) = value(fields)?;
        let (_, subject, fields) = value(fields)?;
        let (_, key_info, extensions) = value(fields)?;
        let (_, key_algorithm, key) = value(key_info)?;
        Some(Self {
            version,
            key_info: &fields[..fields.len() - extensions.len()],
            key_algorithm,
            key: bit_string(key)?,
            issuer,
            subject,
            validity,
            signed: &outer[..outer.len() - after_signed.len()],
            signature_algorithm,
            signature: bit_string(signature)?,
        })
    }

    /// Returns the issuer's common name, or else its organization.
    pub(super) fn issuer_name(&self) -> Option<String> {
        name(self.issuer, COMMON_NAME).or_else(|| name(self.issuer, ORGANIZATION))
    }

    pub(super) fn common_name(&self) -> Option<String> {
        name(self.subject, COMMON_NAME)
    }

    /// Returns the start and end of the validity period, as times since the Unix epoch.
    pub(super) fn validity(&self) -> Option<(Duration, Duration)> {
        let (_, from, rest) = value(self.validity)?;
        Some((date(from)?, date(value(rest)?.1)?))
    }

    /// Returns the size of the key, if it is an RSA key.
    pub(super) fn rsa_bits(&self) -> Option<usize> {
        if self.key_algorithm != &*alg_id::RSA_ENCRYPTION {
            return None;
        }
        let (_, modulus, _) = value(value(self.key)?.1)?;
        let unused = usize::try_from(modulus.first()?.leading_zeros()).ok()?;
        Some(modulus.len() * 8 - unused)
    }

    /// Returns `true` if the certificate's key made `signature` over `message` with `algorithm`.
    pub(super) fn verifies(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        *algorithm.public_key_alg_id() == *self.key_algorithm
            && algorithm.verify_signature(self.key, message, signature).is_ok()
    }

    /// Returns `true` if the certificate is its own issuer. Equal names are not enough, because a
    /// CA and its server are often both called `localhost`. They decide only if the signature's
    /// algorithm is not among `algorithms`.
    pub(super) fn is_self_signed(
        &self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let used =
            algorithms.iter().filter(|it| *it.signature_alg_id() == *self.signature_algorithm);
        self.issuer == self.subject
            && (used.clone().next().is_none()
                || used.clone().any(|it| self.verifies(*it, self.signed, self.signature)))
    }
}

/// Prepares text from a certificate for a message: shortens it and replaces control characters.
pub(super) fn printable(text: &str) -> String {
    truncated(text).replace(char::is_control, "?")
}

/// Returns the contents of a DER bit string that consists of whole bytes.
fn bit_string(der: &[u8]) -> Option<&[u8]> {
    value(der)?.1.strip_prefix(&[0])
}

/// Splits off the first DER value. Returns its tag, its contents and the remaining bytes.
fn value(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&len, rest) = rest.split_first()?;
    let (len, rest) = match len {
        ..=0x7f => (len.into(), rest),
        0x81..=0x83 => {
            let (len, rest) = rest.split_at_checked(usize::from(len - 0x80))?;
            (len.iter().fold(0, |len, byte| len << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    let (inside, tail) = rest.split_at_checked(len)?;
    Some((tag, inside, tail))
}

/// Returns the attribute with the given OID from an X.509 name.
fn name(mut parts: &[u8], oid: &[u8]) -> Option<String> {
    while let Some((_, part, tail)) = value(parts) {
        let (_, pair, _) = value(part)?;
        let (_, id, text) = value(pair)?;
        if id == oid {
            return Some(printable(&String::from_utf8_lossy(value(text)?.1)));
        }
        parts = tail;
    }
    None
}

/// Parses `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ` as a time since the Unix epoch. An earlier date
/// yields zero.
fn date(text: &[u8]) -> Option<Duration> {
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (year, rest) = text.split_at_checked(text.len().checked_sub(10)?)?;
    let number = |text: &str| text.parse::<u64>().ok();
    let year = match (year.len(), number(year)?) {
        (2, year @ ..50) => 2000 + year,
        (2, year) => 1900 + year,
        (4, year) => year,
        _ => return None,
    };
    let part = |at| rest.get(at..at + 2).and_then(number);
    let month = part(0)?;
    let day = part(2)?;
    // Count years from March, so that the leap day is the last day of the year.
    let (year, month) =
        if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    let secs = (part(4)? * 60 + part(6)?) * 60 + part(8)?;
    Some(Duration::from_secs((days * 86_400 + secs).saturating_sub(DAYS_TO_1970 * 86_400)))
}

const VERSION: u8 = 0xa0;
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];
/// Days from 1 March of year 0 to the Unix epoch, plus one because days of the month start at 1.
const DAYS_TO_1970: u64 = 719_469;

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use proptest::prelude::*;
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    fn certificate(from: i32, to: i32) -> Vec<u8> {
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::OrganizationName, "Ours");
        params.distinguished_name.push(DnType::CommonName, "It\u{e9}\n");
        params.not_before = date_time_ymd(from, 2, 28);
        params.not_after = date_time_ymd(to, 3, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    fn read(der: &[u8]) -> Option<(String, Duration, Duration)> {
        let certificate = Certificate::parse(der)?;
        let _ = (certificate.rsa_bits(), certificate.common_name());
        let (from, to) = certificate.validity()?;
        Some((certificate.issuer_name()?, from, to))
    }

    #[test]
    fn issuer_and_validity_are_read() {
        for (from, to, [from_secs, to_secs]) in
            [(1970, 2000, [5_011_200, 951_868_800]), (2049, 2100, [2_498_083_200, 4_107_542_400])]
        {
            let (issuer, from, to) = read(&certificate(from, to)).unwrap();
            assert_eq!((&*issuer, from.as_secs(), to.as_secs()), ("It\u{e9}?", from_secs, to_secs));
        }
        assert_eq!(date(b"19700101000001Z"), Some(Duration::from_secs(1)));
        assert_eq!(date(b"691231120000Z"), Some(Duration::ZERO));
        assert_eq!(date(b"991231235959Z"), Some(Duration::from_secs(946_684_799)));
    }

    static SAMPLE: LazyLock<Vec<u8>> = LazyLock::new(|| certificate(2000, 2100));

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(
            at in 0_usize..500,
            bytes: Vec<u8>,
            text in "[0-9Z]{0,20}",
        ) {
            let mut certificate = SAMPLE.clone();
            let end = certificate.len().min(at + bytes.len());
            certificate.splice(at.min(end)..end, bytes);
            let _ = (read(&certificate), date(text.as_bytes()));
        }
    }
}
