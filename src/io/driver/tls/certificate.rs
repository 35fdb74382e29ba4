//! Reads the fields of an X.509 certificate of any version, for reports and error messages, and to
//! get the public key of a pinned certificate or of the client certificate.
//!
//! This parser never decides whether a certificate is trusted. It decodes a field only when that is
//! needed, because a pin accepts a certificate whatever it contains. A complete parser would reject
//! some, such as those that are valid from before 1970.

use std::{
    io, iter,
    time::{Duration, SystemTime},
};

use der::{
    Decode, Reader, SliceReader, Tag, Tagged,
    asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime},
};
use rustls::{
    ClientConnection, StreamOwned,
    pki_types::{SignatureVerificationAlgorithm, alg_id},
};

use crate::{
    text::{printable, truncated},
    types::Encryption,
};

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
        let [signed, signature_algorithm, signature] = *elements(der)? else { return None };
        let fields = elements(signed)?;
        // Version 1 is the default, so its certificates omit the field.
        let (version, fields) = match fields.split_first()? {
            (field @ [VERSION, ..], rest) => (u8::from_der(contents(field)?).ok()?, rest),
            _ => (0, &*fields),
        };
        let [_serial_number, _algorithm, issuer, validity, subject, key_info, ..] = *fields else {
            return None;
        };
        let [key_algorithm, key] = *elements(key_info)? else { return None };
        Some(Self {
            version: version.checked_add(1)?,
            key_info,
            key_algorithm: contents(key_algorithm)?,
            key: BitStringRef::from_der(key).ok()?.as_bytes()?,
            issuer,
            subject,
            validity,
            signed,
            signature_algorithm: contents(signature_algorithm)?,
            signature: BitStringRef::from_der(signature).ok()?.as_bytes()?,
        })
    }

    /// Returns the issuer's common name, or else its organization.
    pub(super) fn issuer_name(&self) -> Option<String> {
        name(self.issuer, COMMON_NAME).or_else(|| name(self.issuer, ORGANIZATION))
    }

    pub(super) fn common_name(&self) -> Option<String> {
        name(self.subject, COMMON_NAME)
    }

    /// Returns the start and end of the validity period, as times since the Unix epoch. An earlier
    /// start yields zero.
    pub(super) fn validity(&self) -> Option<(Duration, Duration)> {
        let [from, to] = *elements(self.validity)? else { return None };
        Some((date(from).unwrap_or_default(), date(to)?))
    }

    /// Returns the size of the key, if it is an RSA key.
    pub(super) fn rsa_bits(&self) -> Option<usize> {
        if self.key_algorithm != &*alg_id::RSA_ENCRYPTION {
            return None;
        }
        let modulus = contents(elements(self.key)?.first()?)?;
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

/// Returns the contents of the first DER value, without its tag and length.
fn contents(der: &[u8]) -> Option<&[u8]> {
    Some(AnyRef::from_der_partial(der).ok()?.0.value())
}

/// Returns the encoded elements of a DER sequence or set.
fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = SliceReader::new(contents(der)?).ok()?;
    iter::from_fn(|| (!reader.is_finished()).then(|| reader.tlv_bytes().ok())).collect()
}

/// Returns the attribute with the given OID from an X.509 name.
fn name(der: &[u8], oid: &[u8]) -> Option<String> {
    let attributes = elements(der)?.into_iter().filter_map(elements).flatten();
    attributes.filter_map(elements).find_map(|attribute| match *attribute {
        [id, text] if contents(id)? == oid => {
            Some(truncated(&printable(contents(text)?)).into_owned())
        }
        _ => None,
    })
}

/// Returns a date as the time since the Unix epoch, or `None` if it is invalid or earlier.
fn date(der: &[u8]) -> Option<Duration> {
    let time = AnyRef::from_der(der).ok()?;
    Some(match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    })
}

const VERSION: u8 = 0xa0;
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];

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
        for (from, to, [from_secs, to_secs]) in [
            (1969, 2000, [0, 951_868_800]),
            (1970, 2000, [5_011_200, 951_868_800]),
            (2049, 2100, [2_498_083_200, 4_107_542_400]),
        ] {
            let (issuer, from, to) = read(&certificate(from, to)).unwrap();
            assert_eq!(
                (&*issuer, from.as_secs(), to.as_secs()),
                ("It\u{e9}\\n", from_secs, to_secs)
            );
        }
    }

    static SAMPLE: LazyLock<Vec<u8>> = LazyLock::new(|| certificate(2000, 2100));

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(at in 0_usize..500, bytes: Vec<u8>) {
            let mut certificate = SAMPLE.clone();
            let end = certificate.len().min(at + bytes.len());
            certificate.splice(at.min(end)..end, bytes);
            let _ = read(&certificate);
        }
    }
}
