//! Explains why a server's certificate was rejected, for both HTTPS and MQTT.

/// Returns the cause and the remedy, or `None` for another kind of error. It takes the text of the error, because the
/// HTTP client and rustls wrap some causes in opaque types.
pub fn explain(error: &str, ca_option: &str) -> Option<String> {
    let (_, cause) = error.split_once("invalid peer certificate: ")?;
    let advice = if cause.contains("UnknownIssuer") || cause.contains("BadSignature") {
        format!(
            "the server's certificate is not signed by a trusted authority; use {ca_option} with the authority that \
             signed it"
        )
    } else if cause.contains("CaUsedAsEndEntity") {
        format!("the server's certificate is self-signed or an authority; use {ca_option} with that same certificate")
    } else if cause.contains("not valid for name") || cause.contains("NotValidForName") {
        "use a host name that the server's certificate lists in subjectAltName".to_owned()
    } else {
        "check the server's certificate and this machine's clock".to_owned()
    };

    // rustls has no text for this cause, and the advice names it.
    let error = error.replace(": Other(OtherError(CaUsedAsEndEntity))", "");
    Some(format!("{error}; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{CertificateError, Error};

    #[test]
    fn each_certificate_error_gets_its_own_remedy() {
        for (error, remedy) in [
            (Error::from(CertificateError::UnknownIssuer).to_string(), "use --ca-file"),
            (Error::from(CertificateError::NotValidForName).to_string(), "subjectAltName"),
            (Error::from(CertificateError::Expired).to_string(), "clock"),
            (
                "invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))".to_owned(),
                "certificate; the server's certificate is self-signed",
            ),
        ] {
            assert!(explain(&error, "--ca-file").is_some_and(|advice| advice.contains(remedy)), "{error}");
        }
        assert_eq!(explain(&Error::DecryptError.to_string(), "--ca-file"), None);
    }
}
