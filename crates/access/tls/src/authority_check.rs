//! Tells the certificate of a CA from that of a device or a server.

use crate::client::distinguished_name;
use x509_parser::{parse_x509_certificate, x509::X509Version};

/// Fails unless the certificate (DER) may sign others. Path validation does not check that for a trusted certificate,
/// so the key of a trusted device could issue a certificate for any other device.
pub fn check_authority(der: &[u8]) -> Result<(), String> {
    let (_, parsed) = parse_x509_certificate(der).map_err(|_| "a certificate is malformed")?;
    let is_ca = parsed.basic_constraints().ok().flatten().map(|constraints| constraints.value.ca);
    let may_sign = parsed.key_usage().ok().flatten().map(|usage| usage.value.key_cert_sign());

    // Version 1 has no extensions, so only a root can be recognized.
    let is_old_root = parsed.version() == X509Version::V1 && parsed.subject().as_raw() == parsed.issuer().as_raw();
    let cause = match (is_ca, may_sign) {
        (Some(true), Some(false)) => "its key usage lacks keyCertSign",
        (Some(true), _) | (None, Some(true)) => return Ok(()),
        _ if is_old_root => return Ok(()),
        _ => "its basic constraints lack CA:TRUE",
    };

    let name = distinguished_name(parsed.subject());
    Err(format!("{name:?} is not a CA certificate: {cause}; use the certificate of the CA that signed it"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, KeyUsagePurpose};

    #[test]
    fn only_a_certificate_that_may_sign_others_is_an_authority() {
        let ca = IsCa::Ca(BasicConstraints::Unconstrained);

        for (is_ca, usage, cause) in [
            (ca, None, None),
            (ca, Some(KeyUsagePurpose::KeyCertSign), None),
            (IsCa::NoCa, Some(KeyUsagePurpose::KeyCertSign), None),
            (ca, Some(KeyUsagePurpose::DigitalSignature), Some("keyCertSign")),
            (IsCa::NoCa, None, Some("CA:TRUE")),
            (IsCa::ExplicitNoCa, Some(KeyUsagePurpose::KeyCertSign), Some("CA:TRUE")),
        ] {
            let mut params = CertificateParams::new(["meter".to_owned()]).unwrap();
            params.is_ca = is_ca;
            params.key_usages.extend(usage);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();

            match (check_authority(certificate.der()), cause) {
                (Err(error), Some(cause)) => assert!(error.contains(cause), "{error}"),
                (result, cause) => assert!(result.is_ok() && cause.is_none(), "{is_ca:?} {usage:?}"),
            }
        }
    }
}
