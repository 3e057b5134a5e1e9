//! Describes failed handshakes for operators. The texts contain nothing that changes between attempts, so that the
//! retries of one client are merged into one entry.

use crate::version_1::NoDirectIssuer;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, OtherError, PeerIncompatible};
use std::sync::Arc;

pub(crate) const NO_CERTIFICATE: &str = "the client presented no certificate, but one is required";
pub(crate) const VERSION_1: &str = "the client certificate is not X.509 version 3; to accept version 1, set \
                                    client_certificate_v1 = true in [[listeners.tls]]";
const UNSUPPORTED_ALGORITHM: &str =
    "the client certificate uses an unsupported algorithm, such as SHA-1, ECDSA with SHA-512 or the curve P-521";

/// Returns the cause of a server's handshake error in plain words.
#[must_use]
pub fn explain_handshake_error(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return certificate(error),
        Error::AlertReceived(received) => return format!("{} (TLS alert {})", alert(*received), u8::from(*received)),
        Error::PeerIncompatible(reason) => return incompatible(reason),
        Error::NoCertificatesPresented => NO_CERTIFICATE,
        Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "the received data is not TLS; enable TLS in the client, and check whether a load balancer sends a PROXY \
             protocol header"
        }
        Error::NoApplicationProtocol => "the client did not offer the ALPN protocol \"mqtt\"",
        Error::DecryptError => {
            "a record from the client cannot be decrypted; the client may have rejected the server certificate"
        }
        Error::General(text) => text.as_str(),
        other => return format!("the client sent an invalid or unexpected TLS message ({other})"),
    };

    text.to_owned()
}

/// Like [`explain_handshake_error`] for QUIC, whose library keeps only the text of the error.
#[must_use]
pub fn explain_handshake_text(text: &str) -> String {
    // The texts of these errors end with details.
    if text.contains("UnsupportedSignatureAlgorithm") {
        return UNSUPPORTED_ALGORITHM.to_owned();
    } else if text.contains("certificate expired") {
        return certificate(&CertificateError::Expired);
    } else if text.contains("certificate not valid yet") {
        return certificate(&CertificateError::NotValidYet);
    }

    let known: [Error; 12] = [
        CertificateError::Expired.into(),
        CertificateError::NotValidYet.into(),
        CertificateError::BadEncoding.into(),
        Error::NoCertificatesPresented,
        Error::NoApplicationProtocol,
        CertificateError::UnknownIssuer.into(),
        CertificateError::BadSignature.into(),
        CertificateError::Other(OtherError(Arc::new(webpki::Error::UnsupportedCertVersion))).into(),
        CertificateError::Other(OtherError(Arc::new(NoDirectIssuer))).into(),
        PeerIncompatible::NoCipherSuitesInCommon.into(),
        PeerIncompatible::NoKxGroupsInCommon.into(),
        PeerIncompatible::NoSignatureSchemesInCommon.into(),
    ];

    known
        .iter()
        .find(|error| text.ends_with(&error.to_string()))
        .map_or_else(|| text.to_owned(), explain_handshake_error)
}

fn certificate(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "the client certificate has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the client certificate is not valid yet; check the clocks of the node and the CA"
        }
        CertificateError::UnknownIssuer => {
            "the client certificate is not from a trusted CA; add its issuer to client_ca_file, or register it"
        }
        CertificateError::BadSignature => {
            "a signature is invalid: the client's key does not match its certificate, another CA of the same name \
             signed it, or an RSA key has fewer than 2048 bits"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => UNSUPPORTED_ALGORITHM,
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the extended key usage of the client certificate lacks clientAuth"
        }
        CertificateError::BadEncoding => "the client certificate is malformed",
        CertificateError::Other(OtherError(other)) => match other.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::UnsupportedCertVersion) => VERSION_1,
            Some(webpki::Error::CaUsedAsEndEntity) => "the client presented a CA certificate as its own",
            Some(webpki::Error::UnsupportedCriticalExtension) => {
                "the client certificate has an unsupported critical extension"
            }
            Some(other) => return format!("the client's certificate chain is invalid ({other})"),
            None => return other.to_string(),
        },
        other => return format!("the client certificate is invalid ({other})"),
    };

    text.to_owned()
}

fn incompatible(reason: &PeerIncompatible) -> String {
    let text = match reason {
        PeerIncompatible::Tls12NotOffered | PeerIncompatible::Tls12NotOfferedOrEnabled => {
            "the client supports neither TLS 1.2 nor TLS 1.3"
        }
        PeerIncompatible::SignatureAlgorithmsExtensionRequired => {
            "the client lists no signature algorithms, so it probably supports neither TLS 1.2 nor TLS 1.3"
        }
        PeerIncompatible::NoCipherSuitesInCommon => {
            "no cipher suite is shared; the client needs ECDHE with AES-GCM or ChaCha20, for the key type (RSA or \
             ECDSA) of a certificate in [[listeners.tls]]"
        }
        PeerIncompatible::NoSignatureSchemesInCommon => {
            "the client supports no signature scheme of the server certificate; add a certificate with another key \
             type (RSA or ECDSA) to [[listeners.tls]]"
        }
        PeerIncompatible::NoKxGroupsInCommon | PeerIncompatible::NamedGroupsExtensionRequired => {
            "no key exchange is shared; the client needs an ECDHE cipher suite with X25519, P-256 or P-384"
        }
        other => return format!("the client lacks a required TLS feature ({other:?})"),
    };

    text.to_owned()
}

fn alert(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::UnknownCA => {
            "the client does not trust the CA of the server certificate; check its CA file, and the chain in cert_file"
        }
        AlertDescription::CertificateExpired => {
            "the client considers the server certificate expired; check its dates and the client's clock"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRevoked
        | AlertDescription::UnsupportedCertificate => {
            "the client rejected the server certificate; check the host name, the client's CA file and its clock"
        }
        AlertDescription::RecordOverflow => {
            "a handshake record is too large for the client; set listeners.tls_record_bytes_max, or shorten the \
             certificate chain"
        }
        _ => "the client aborted the handshake",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_an_error_has_the_same_explanation_as_the_error() {
        let now = rustls::pki_types::UnixTime::now();
        for error in [
            CertificateError::UnknownIssuer,
            CertificateError::Expired,
            CertificateError::ExpiredContext { time: now, not_after: now },
            CertificateError::NotValidYet,
            CertificateError::NotValidYetContext { time: now, not_before: now },
        ] {
            let error = Error::from(error);
            assert_eq!(explain_handshake_text(&format!("error 48: {error}")), explain_handshake_error(&error));
        }
        assert_eq!(explain_handshake_text("reset by peer"), "reset by peer");
    }
}
