//! The parser of device tokens.

use rollcall_authenticators::DeviceToken;
use rollcall_test_fuzzing::{Target, run, shape};

const KEY: &[u8] = b"0123456789abcdef0123456789abcdef";
const TOKEN: &str =
    "SharedAccessSignature sr=VIN0000001&sig=UxDNL35TtvvYmslmha2vHAqbFuyLPvodR5Ui8sV1Ju4%3D&se=1900000000";

#[test]
fn a_malformed_token_gets_its_cause() {
    let cause = |from: &str, to: &str| DeviceToken::parse(TOKEN.replace(from, to).as_bytes()).err();
    assert_eq!(cause("&se=", "&skn=policy&se="), None);
    assert_eq!(cause("&se=", "&sr=other&se="), Some("a field appears twice"));
    assert_eq!(cause("&se=1900000000", ""), Some("se is missing"));
    assert_eq!(cause("se=19", "se=+19"), Some("se is not a whole number of seconds"));
    assert_eq!(cause("se=19", "se=19000"), Some("se must be in seconds, not milliseconds"));
    assert_eq!(cause("%3D", "%253D"), Some("sig is not URL-encoded Base64"));
}

#[test]
fn fuzzed_device_tokens_verify_only_with_the_signed_client_id_and_expiry() {
    assert!(DeviceToken::parse(TOKEN.as_bytes()).unwrap().is_signed_with(KEY));

    let target = Target { name: "fuzzed_device_tokens", examples: &[TOKEN.into()], bytes_max: 200, cases: 20_000 };
    run(target, |input| match DeviceToken::parse(input) {
        Ok(token) if token.is_signed_with(KEY) => match (token.client_id().as_deref(), token.expires_at_s) {
            (Some("VIN0000001"), 1_900_000_000) => Ok(shape(true)),
            other => Err(format!("the signature is accepted for {other:?}")),
        },
        other => Ok(shape(other.map(|token| token.client_id().is_some()))),
    });
}
