//! Exposes everything that the crate derives from a certificate's bytes, for the fuzz target.

use std::time::Duration;

use rustls::{CertificateError, pki_types::ServerName};

use super::{
    certificate::Certificate,
    rejection::{Presented, Rejection},
};

/// The fields of a certificate, and the error messages that can quote them.
#[derive(Debug)]
#[non_exhaustive]
pub struct CertificateReading<'a> {
    /// The X.509 version, from 1.
    pub version: u8,
    /// The encoded `SubjectPublicKeyInfo`, including its tag and length.
    pub key_info: &'a [u8],
    /// The issuer's common name, or else its organization.
    pub issuer_name: Option<String>,
    /// The subject's common name.
    pub common_name: Option<String>,
    /// The start and end of the validity period, as times since the Unix epoch.
    pub validity: Option<(Duration, Duration)>,
    /// The size of the key, if it is an RSA key.
    pub rsa_bits: Option<usize>,
    /// Whether the issuer and the subject are equal. The signature is not verified.
    pub is_self_issued: bool,
    /// The messages for an unknown issuer, a missing `subjectAltName` and a bad handshake
    /// signature.
    pub messages: [String; 3],
}

impl<'a> CertificateReading<'a> {
    /// Reads a DER certificate, or returns `None` if it is malformed.
    pub fn of(der: &'a [u8]) -> Option<Self> {
        let presented = Presented { certificate: Certificate::parse(der), ..Presented::default() };
        let certificate = presented.certificate.as_ref()?;
        let expected = ServerName::from(std::net::Ipv4Addr::LOCALHOST);
        let unnamed = CertificateError::NotValidForNameContext { expected, presented: Vec::new() };
        let rejections = [
            Rejection::invalid(&CertificateError::UnknownIssuer, &presented),
            Rejection::invalid(&unnamed, &presented),
            Rejection::bad_handshake_signature(Some(certificate)),
        ];
        Some(Self {
            version: certificate.version,
            key_info: certificate.key_info,
            issuer_name: certificate.issuer_name(),
            common_name: certificate.common_name(),
            validity: certificate.validity(),
            rsa_bits: certificate.rsa_bits(),
            is_self_issued: certificate.is_self_signed(&[]),
            messages: rejections.map(|rejection| rejection.to_string()),
        })
    }
}
