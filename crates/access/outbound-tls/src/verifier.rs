//! Verifies a server's certificate, and also accepts one that is itself a configured authority.
//!
//! `openssl req -x509` marks a self-signed certificate as an authority, which rustls rejects for a server. Accepting it
//! extends no trust: the holder of its key could issue any certificate.

use crate::{Verification, version_one::VersionOne};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use std::sync::Arc;
use x509_parser::{certificate::X509Certificate, parse_x509_certificate};

#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) standard: Arc<WebPkiServerVerifier>,
    /// Empty if the public authorities are trusted.
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) verification: Verification,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.verification == Verification::Nothing {
            return Ok(ServerCertVerified::assertion());
        }

        let verifies_name = self.verification == Verification::ChainAndName;
        if self.authorities.iter().any(|authority| authority[..] == certificate[..])
            && let Ok((_, parsed)) = parse_x509_certificate(certificate)
            && parsed.is_ca()
        {
            check_validity_and_purpose(&parsed, now)?;
            if verifies_name {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }

        if verifies_name {
            return self.standard.verify_server_cert(certificate, intermediates, name, ocsp_response, now);
        }

        if let Some(old) = VersionOne::parse(certificate) {
            check_validity_and_purpose(&old.0, now)?;
            old.verify_issuer(&self.authorities, &self.algorithms)?;
        } else {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match VersionOne::parse(certificate) {
            Some(old) => old.verify_tls12_signature(message, signature, &self.algorithms),
            None => self.standard.verify_tls12_signature(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match VersionOne::parse(certificate) {
            Some(old) => old.verify_tls13_signature(message, signature, &self.algorithms),
            None => self.standard.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

fn check_validity_and_purpose(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.validity();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }

    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }

    let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_none_or(|usage| usage.value.server_auth) { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

#[cfg(test)]
mod tests {
    use crate::ClientTls;
    use rcgen::{
        BasicConstraints, Certificate, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd,
    };
    use rustls::{
        CertificateError, ClientConnection, Connection, Error, ServerConfig, ServerConnection,
        pki_types::{PrivateKeyDer, ServerName},
        sign::{CertifiedKey, SingleCertAndKey},
    };
    use std::sync::Arc;

    fn authority(edit: impl FnOnce(&mut CertificateParams)) -> (Certificate, KeyPair) {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        edit(&mut params);
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap(), key)
    }

    fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
        let mut bytes = Vec::<u8>::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }

        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets()?;
        }

        Ok(())
    }

    fn handshake(trusted: &Certificate, presented: &Certificate, key: &KeyPair) -> Result<(), Error> {
        let provider = crate::crypto_provider();
        let key = provider.key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap();
        let identity = SingleCertAndKey::from(CertifiedKey::new(vec![presented.der().clone()], key));
        let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let server = Arc::new(server.with_no_client_auth().with_cert_resolver(Arc::new(identity)));
        let client = Arc::new(ClientTls::new(Some(trusted.pem().as_bytes()), None).unwrap().config);

        let name = ServerName::try_from("localhost").unwrap();
        let mut client = Connection::Client(ClientConnection::new(client, name).unwrap());
        let mut server = Connection::Server(ServerConnection::new(server).unwrap());
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
        assert!(!client.is_handshaking());

        Ok(())
    }

    #[test]
    fn a_server_may_present_the_configured_authority_if_it_has_the_key() {
        let (own, key) = authority(|_| ());
        let (other, other_key) = authority(|_| ());
        assert_eq!(handshake(&own, &own, &key), Ok(()));
        assert_eq!(handshake(&own, &own, &other_key), Err(Error::from(CertificateError::BadSignature)));
        assert!(handshake(&own, &other, &other_key).is_err());
    }

    #[test]
    fn the_name_validity_and_purpose_of_a_presented_authority_are_checked() {
        let client_only = vec![ExtendedKeyUsagePurpose::ClientAuth];
        for ((certificate, key), expected) in [
            (authority(|params| params.subject_alt_names.clear()), "NotValidForName"),
            (authority(|params| params.not_after = date_time_ymd(2000, 1, 1)), "Expired"),
            (authority(|params| params.not_before = date_time_ymd(3000, 1, 1)), "NotValidYet"),
            (authority(|params| params.extended_key_usages = client_only), "InvalidPurpose"),
        ] {
            let result = format!("{:?}", handshake(&certificate, &certificate, &key));
            assert!(result.contains(expected), "{result}");
        }
    }
}
