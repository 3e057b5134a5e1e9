//! Verifies `TC3-HMAC-SHA256` signatures.

use super::error::ApiError;
use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

const ALGORITHM: &str = "TC3-HMAC-SHA256";
const SERVICE: &str = "mqtt";
const TENCENT_DOMAIN: &str = ".tencentcloudapi.";
const TERMINATOR: &str = "tc3_request";
const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
/// How far a request's timestamp may differ from this node's clock.
const CLOCK_SKEW_MAX_S: u64 = 300;
const SIGNED_HEADERS_MAX: usize = 32;

/// Returns the value of a header by its lower-case name.
type Headers<'h, 'r> = &'h dyn Fn(&str) -> Option<&'r str>;

/// The parsed `Authorization` and `X-TC-Timestamp` headers.
#[derive(Debug)]
pub(super) struct SignedRequest<'r> {
    pub(super) secret_id: &'r str,
    date: &'r str,
    service: &'r str,
    signed_headers: &'r str,
    signature: Vec<u8>,
    timestamp: &'r str,
    timestamp_s: u64,
}

impl<'r> SignedRequest<'r> {
    pub(super) fn parse(headers: Headers<'_, 'r>) -> Result<Self, ApiError> {
        let mut signed = headers("authorization").and_then(SignedRequest::parse_authorization).ok_or_else(|| {
            let form = "Credential=ID/DATE/mqtt/tc3_request, SignedHeaders=content-type;host, Signature=HEX";
            ApiError::new("AuthFailure.InvalidAuthorization", format!("Authorization must be: {ALGORITHM} {form}"))
        })?;

        signed.timestamp = headers("x-tc-timestamp").ok_or_else(|| ApiError::missing("the header x-tc-timestamp"))?;
        signed.timestamp_s =
            signed.timestamp.parse().map_err(|_| ApiError::invalid("X-TC-Timestamp must be in seconds"))?;
        Ok(signed)
    }

    fn parse_authorization(value: &'r str) -> Option<Self> {
        let fields = value.strip_prefix(ALGORITHM)?.strip_prefix(' ')?;
        let field = |name| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
        let [secret_id, date, service, TERMINATOR] = field("Credential=")?.split('/').collect::<Vec<_>>()[..] else {
            return None;
        };

        let signed_headers = field("SignedHeaders=")?;
        let hex = field("Signature=")?;
        let names: Vec<_> = signed_headers.split(';').collect();
        if names.len() > SIGNED_HEADERS_MAX || !names.contains(&"content-type") || !names.contains(&"host") {
            return None;
        }

        let signature = hex::decode(hex).ok()?;
        Some(SignedRequest { secret_id, date, service, signed_headers, signature, timestamp: "", timestamp_s: 0 })
    }

    pub(super) fn verify(&self, secret_key: &str, headers: Headers<'_, 'r>, body: &[u8]) -> Result<(), ApiError> {
        let failure = |message| Err(ApiError::new("AuthFailure.SignatureFailure", message));
        let time = i64::try_from(self.timestamp_s).ok().and_then(|at| Timestamp::from_second(at).ok());
        let host = headers("host").unwrap_or_default().trim();

        // The SDKs for Java and Node.js take the service from the endpoint's name. A request to another service of
        // Tencent Cloud is still rejected, so that it cannot be replayed here if a user has kept the same key.
        let is_other_service = self.service != SERVICE && host.to_ascii_lowercase().contains(TENCENT_DOMAIN);
        if is_other_service || time.is_none_or(|time| time.strftime("%F").to_string() != self.date) {
            return failure("the credential scope must be the UTC date of X-TC-Timestamp and the service mqtt");
        }

        let is_unsigned = headers("x-tc-content-sha256") == Some(UNSIGNED_PAYLOAD);
        let payload_hash = sha256_hex(if is_unsigned { UNSIGNED_PAYLOAD.as_bytes() } else { body });
        let lines_with = |host: &str| -> String {
            let value = |name: &str| if name == "host" { host } else { headers(name).unwrap_or_default().trim() };
            self.signed_headers.split(';').map(|name| format!("{name}:{}\n", value(name))).collect()
        };

        // The SDK for Node.js signs the host without its port.
        let host_name =
            host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |pair| pair.0);
        let as_sent = lines_with(host);
        let without_port = lines_with(host_name);

        let scope = [self.date, self.service, TERMINATOR];
        let key = scope.iter().try_fold(format!("TC3{secret_key}").into_bytes(), |key, part| {
            Some(mac(&key, part)?.finalize().into_bytes().to_vec())
        });
        let matches = |lines: &String| {
            let request_hash = sha256_hex(format!("POST\n/\n\n{lines}\n{}\n{payload_hash}", self.signed_headers));
            let text = format!("{ALGORITHM}\n{}\n{}\n{request_hash}", self.timestamp, scope.join("/"));
            key.as_ref().and_then(|key| mac(key, &text)).is_some_and(|mac| mac.verify_slice(&self.signature).is_ok())
        };

        // The scheme signs header values in lower case, but some SDKs sign them as they are.
        match [as_sent.to_ascii_lowercase(), as_sent, without_port.to_ascii_lowercase()].iter().any(matches) {
            true => Ok(()),
            false => {
                failure("the signature does not match; check the SecretKey, and that no proxy changes the Host header")
            }
        }
    }

    pub(super) fn check_age(&self, now_s: u64) -> Result<(), ApiError> {
        match self.timestamp_s.abs_diff(now_s) {
            ..=CLOCK_SKEW_MAX_S => Ok(()),
            skew_s => Err(ApiError::new(
                "AuthFailure.SignatureExpire",
                format!("X-TC-Timestamp is {skew_s} s from this node's clock; the limit is {CLOCK_SKEW_MAX_S} s"),
            )),
        }
    }
}

fn sha256_hex(data: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(data))
}

fn mac(key: &[u8], text: &str) -> Option<Hmac<Sha256>> {
    Hmac::<Sha256>::new_from_slice(key).ok().map(|mac| mac.chain_update(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_test_fuzzing::{Target, run, shape};

    /// Computed with Python's `hmac` module.
    const SIGNATURE: &str = "677f4d482831863752f0e9a3c7b36bfa0657f984f88e8181c050687de47f4a5d";
    const SECRET: &str = "0123456789abcdef";

    fn authorization() -> String {
        format!(
            "{ALGORITHM} Credential=id/2030-03-17/mqtt/tc3_request, SignedHeaders=content-type;host, Signature={SIGNATURE}"
        )
    }

    fn check(authorization: &str, host: &str, body: &str, now_s: u64) -> Result<(), &'static str> {
        let headers = |name: &str| match name {
            "authorization" => Some(authorization),
            "x-tc-timestamp" => Some("1900000000"),
            "content-type" => Some("application/json"),
            "host" => Some(host),
            _ => None,
        };

        let signed = SignedRequest::parse(&headers).map_err(|error| error.code)?;
        signed
            .verify(SECRET, &headers, body.as_bytes())
            .and_then(|()| signed.check_age(now_s))
            .map_err(|error| error.code)
    }

    #[test]
    fn a_signature_covers_the_host_and_the_body_for_five_minutes() {
        let valid = authorization();
        let failure = Err("AuthFailure.SignatureFailure");

        assert_eq!(check(&valid, "Broker:8081", "{}", 1_900_000_300), Ok(()));
        assert_eq!(check(&valid, "broker:8081", "{}", 1_899_999_699), Err("AuthFailure.SignatureExpire"));
        assert_eq!(check(&valid, "other:8081", "{}", 1_900_000_000), failure);
        assert_eq!(check(&valid, "broker:8081", "{ }", 1_900_000_000), failure);
        assert_eq!(check(&valid[..valid.len() - 2], "broker:8081", "{}", 1_900_000_000), failure);
        assert_eq!(check(&valid.replace(";host", ""), "broker:8081", "{}", 0), Err("AuthFailure.InvalidAuthorization"));
    }

    #[test]
    fn the_service_may_follow_the_endpoint_unless_it_is_another_of_tencent_cloud() {
        let signed = |service, signature| authorization().replace("mqtt", service).replace(SIGNATURE, signature);
        let without_port = signed("127", "814757ec6fc8705919cd554f04aaa782e25776634499bcb4f42831c450c93b14");
        assert_eq!(check(&without_port, "127.0.0.1:8081", "{}", 1_900_000_000), Ok(()));
        assert!(check(&without_port, "127.0.0.2:8081", "{}", 1_900_000_000).is_err());
        let other = signed("cvm", "9d6df5d5918da01de1979c07dcde0e60b6a12b76d806cee6478fcb77efdd90a8");
        assert!(check(&other, "cvm.tencentcloudapi.com", "{}", 1_900_000_000).is_err());
    }

    #[test]
    fn fuzzed_authorizations_pass_only_with_the_signature() {
        let examples = [authorization().into_bytes()];
        run(Target { name: "fuzzed_authorizations", examples: &examples, bytes_max: 300, cases: 20_000 }, |input| {
            let text = String::from_utf8_lossy(input);
            match check(&text, "broker:8081", "{}", 1_900_000_000) {
                Ok(()) if !text.to_ascii_lowercase().contains(SIGNATURE) => Err(format!("{text:?} is accepted")),
                outcome => Ok(shape(outcome)),
            }
        });
    }
}
