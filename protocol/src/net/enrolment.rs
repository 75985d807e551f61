//! How a machine recognises a namenode while it has no valid certificate of its own (ADR 70).
//!
//! No host name is checked, because the caller requires the role `namenode` of the certificate.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::join_token::{Fingerprint, fingerprint};

/// What the namenode's certificate must lead to.
#[derive(Debug)]
pub(super) enum Anchor {
    /// The CA with this key, among the certificates that the namenode sends.
    Join(Fingerprint),
    /// One of these CAs. The namenode's certificate may have expired, as it has after the whole
    /// cluster was off. Its holder has had the CA's key, so the date protects nothing.
    Renewal(RootCertStore),
}

#[derive(Debug)]
pub(super) struct EnrolmentVerifier {
    pub(super) anchor: Anchor,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for EnrolmentVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let verify = |roots: &RootCertStore, time| {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                time,
                algorithms,
            )
        };
        match &self.anchor {
            Anchor::Join(wanted) => verify(&matching(intermediates, wanted)?, now),
            Anchor::Renewal(roots) => match verify(roots, now) {
                Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                    not_after,
                    ..
                })) => verify(roots, not_after),
                result => result,
            },
        }?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn matching(sent: &[CertificateDer<'_>], wanted: &Fingerprint) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in sent {
        let key = ParsedCertificate::try_from(certificate)?.subject_public_key_info();
        if fingerprint(&key) == *wanted {
            roots.add(certificate.clone())?;
            return Ok(roots);
        }
    }
    let cause = "its CA is not the one that the join token names";
    Err(Error::General(cause.to_owned()))
}
