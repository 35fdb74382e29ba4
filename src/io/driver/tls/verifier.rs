//! Verifies server certificates, either against trusted authorities or against pins.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore, SignatureScheme,
    SupportedCipherSuite,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{
        CryptoProvider, hash::HashAlgorithm, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};

use super::{
    certificate::Certificate,
    rejection::{Presented, Rejection},
};

/// A certificate verifier whose errors describe the rejected certificate.
#[derive(Debug)]
pub(super) struct Verifier {
    trust: Trust,
    provider: Arc<CryptoProvider>,
}

#[derive(Debug)]
enum Trust {
    /// Standard verification of the chain, the validity period and the name.
    Authorities(Arc<WebPkiServerVerifier>),
    /// Only certificates with these fingerprints are accepted, whatever they contain.
    Pins(Vec<String>),
}

impl Verifier {
    pub(super) fn with_authorities(
        roots: Arc<RootCertStore>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let standard = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build();
        let standard = standard.map_err(|error| format!("cannot use the trusted CAs: {error}"))?;
        Ok(Self { trust: Trust::Authorities(standard), provider })
    }

    pub(super) fn with_pins(
        pins: Vec<String>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let verifier = Self { trust: Trust::Pins(pins), provider };
        verifier.fingerprint(&[]).ok_or(NO_SHA256)?;
        Ok(verifier)
    }

    /// Returns a certificate's fingerprint in the form that pins have, or `None` if the provider
    /// has no SHA-256, which it exposes only through cipher suites.
    fn fingerprint(&self, der: &[u8]) -> Option<String> {
        let mut hashes = self.provider.cipher_suites.iter().map(|suite| match suite {
            SupportedCipherSuite::Tls12(suite) => suite.common.hash_provider,
            SupportedCipherSuite::Tls13(suite) => suite.common.hash_provider,
        });
        let sha256 = hashes.find(|hash| hash.algorithm() == HashAlgorithm::SHA256)?;
        Some(sha256.hash(der).as_ref().iter().map(|byte| format!("{byte:02X}")).collect())
    }

    /// Collects the facts about a rejected certificate that its error message needs.
    fn presented<'a>(&self, der: &'a [u8]) -> Presented<'a> {
        let certificate = Certificate::parse(der);
        let algorithms = self.provider.signature_verification_algorithms.all;
        Presented {
            is_self_signed: certificate.as_ref().is_some_and(|it| it.is_self_signed(algorithms)),
            certificate,
            fingerprint: self.fingerprint(der),
        }
    }

    /// Verifies a TLS 1.2 handshake signature with the key of a certificate of any X.509 version.
    /// rustls has such a function only for TLS 1.3.
    fn verify_tls12_signature_with_raw_key(
        &self,
        message: &[u8],
        certificate: &Certificate<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mapping = self.provider.signature_verification_algorithms.mapping;
        // In TLS 1.2, a scheme does not determine the curve, so it can have several algorithms.
        let (_, algorithms) = mapping
            .iter()
            .find(|(scheme, _)| *scheme == signed.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        if algorithms.iter().any(|it| certificate.verifies(*it, message, signed.signature())) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            Trust::Authorities(standard) => {
                match standard.verify_server_cert(der, intermediates, name, ocsp, now) {
                    Err(Error::InvalidCertificate(fault)) => {
                        Err(Rejection::invalid(&fault, &self.presented(der)).into())
                    }
                    result => result,
                }
            }
            Trust::Pins(pins) => match self.fingerprint(der) {
                Some(found) if pins.contains(&found) => Ok(ServerCertVerified::assertion()),
                Some(found) => Err(Rejection::not_pinned(&found).into()),
                None => Err(Error::General(NO_SHA256.into())),
            },
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match self.trust {
            Trust::Authorities(_) => verify_tls12_signature(message, der, signed, algorithms),
            Trust::Pins(_) => {
                self.verify_tls12_signature_with_raw_key(message, &pinned(der)?, signed)
            }
        }
        .map_err(|error| explain_signature(error, der))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match self.trust {
            Trust::Authorities(_) => verify_tls13_signature(message, der, signed, algorithms),
            Trust::Pins(_) => {
                let key = pinned(der)?.key_info.into();
                verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
            }
        }
        .map_err(|error| explain_signature(error, der))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Parses a certificate that has matched a pin. The parser in rustls rejects X.509 v1.
fn pinned(der: &[u8]) -> Result<Certificate<'_>, Error> {
    Certificate::parse(der).ok_or_else(|| CertificateError::BadEncoding.into())
}

fn explain_signature(error: Error, der: &[u8]) -> Error {
    match error {
        Error::InvalidCertificate(_) => {
            Rejection::bad_handshake_signature(Certificate::parse(der).as_ref()).into()
        }
        error => error,
    }
}

const NO_SHA256: &str = "`pin` needs SHA-256, but the installed rustls CryptoProvider has no \
                         cipher suite that uses it; add one to the provider";
