//! Single sign-on against a mock provider, whose one document serves as the response of every endpoint.

use crate::{
    PROXY_AUTHORIZATION,
    keys::{Signer, every_kind, now_s, p256},
    server::{Answer, Server},
    through,
};
use jsonwebtoken::Algorithm;
use rollcall_authenticators::OpenIdConnect;
use rollcall_cluster::Role;
use rollcall_outbound_proxy::Proxies;
use rollcall_resources::{
    ResourceCatalog, ResourceKind as _,
    sso::{
        Callback, DevicePoll, Grant, SignInAttempt, SignInError, SignInFlows as _, SingleSignOn as _, SsoProviderKind,
    },
};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

const ATTEMPT: SignInAttempt<'static> = SignInAttempt { provider: "staff", source: IpAddr::V4(Ipv4Addr::LOCALHOST) };
const CONSOLE: &str = "https://localhost/";

struct Provider {
    server: Server,
    signer: Signer,
}

fn merged(mut base: Value, changes: &Value) -> Value {
    base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    base
}

impl Provider {
    async fn start() -> Self {
        let provider = Provider { server: Server::start(Answer::HangUp).await, signer: p256() };
        provider.serve(&json!({}));
        provider
    }

    fn serve(&self, changes: &Value) {
        self.server.answer(Answer::Json(200, self.document(changes)));
    }

    fn document(&self, changes: &Value) -> String {
        let url = self.server.url("");
        let document = json!({
            "issuer": url, "jwks_uri": url, "authorization_endpoint": url, "token_endpoint": url,
            "device_authorization_endpoint": url, "userinfo_endpoint": url, "keys": [self.signer.jwk("k")],
            "access_token": "a", "token_type": "Bearer",
            "device_code": "d", "user_code": "u", "verification_url": url, "expires_in": 60,
        });

        merged(document, changes).to_string()
    }

    fn claims(&self, changes: &Value) -> Value {
        let issuer = self.server.url("");
        merged(json!({"iss": issuer, "aud": "api", "sub": "ada", "exp": now_s() + 600, "groups": ["ops"]}), changes)
    }

    fn token(&self, changes: &Value) -> String {
        self.signer.token(Algorithm::ES256, Some("k"), &self.claims(changes))
    }

    fn node(&self) -> OpenIdConnect {
        self.node_with(Proxies::default())
    }

    fn node_with(&self, proxies: Proxies) -> OpenIdConnect {
        let settings = json!({
            "issuer": self.server.url(""), "client_id": "console", "client_secret": "s", "audiences": ["api"],
            "rules": [{"claims": {"groups": "ops"}, "role": "operator"}], "name_claim": "email",
        });

        let catalog = ResourceCatalog::default();
        let entry = serde_json::from_value(settings).unwrap();
        catalog.set::<SsoProviderKind>(SsoProviderKind::compile(vec![("staff".to_owned(), entry)]));

        OpenIdConnect::new(
            catalog.watch(),
            vec!["devices".to_owned(), "things/${ClientId}/mqtt".to_owned()],
            proxies,
            Box::new(|_, _, _| {}),
        )
    }
}

fn outcome(result: Result<Grant, SignInError>) -> &'static str {
    match result {
        Ok(grant) => grant.role.name(),
        Err(SignInError::Denied { code, .. }) => code,
        Err(_) => "unavailable",
    }
}

#[tokio::test]
async fn each_wrong_bearer_token_has_its_cause() {
    let provider = Provider::start().await;
    let node = provider.node();

    let valid = provider.token(&json!({}));
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", valid.split('.').nth(1).unwrap());
    let claims = provider.claims(&json!({}));
    for (token, expected) in [
        (valid.clone(), "operator"),
        (provider.token(&json!({"iss": "other"})), "wrong_issuer"),
        (provider.token(&json!({"aud": "console"})), "wrong_audience"),
        (provider.token(&json!({"aud": null})), "wrong_audience"),
        (provider.token(&json!({"aud": ["api", "devices"]})), "device_token"),
        (provider.token(&json!({"aud": ["api", "things/7/mqtt"]})), "device_token"),
        (provider.token(&json!({"aud": ["api", "things/7/web"]})), "operator"),
        (provider.token(&json!({"exp": now_s() - 600})), "token_expired"),
        (provider.token(&json!({"nbf": now_s() + 300})), "token_not_yet_valid"),
        (provider.token(&json!({"groups": ["sales"]})), "no_matching_rule"),
        (p256().token(Algorithm::ES256, Some("k"), &claims), "bad_signature"),
        (every_kind()[0].token(Algorithm::HS256, Some("k"), &claims), "wrong_algorithm"),
        (unsigned, "wrong_algorithm"),
        ("eyJ".to_owned(), "bad_token"),
    ] {
        assert_eq!(outcome(node.verify_bearer(&token, ATTEMPT.source).await), expected);
    }

    provider.server.answer(Answer::HangUp);
    assert!(node.start_code_flow(ATTEMPT, CONSOLE).await.err().unwrap().to_string().contains("cannot reach"));
    assert_eq!(outcome(node.verify_bearer(&valid, ATTEMPT.source).await), "operator", "the keys outlast an outage");
    assert_eq!(outcome(provider.node().verify_bearer(&valid, ATTEMPT.source).await), "unavailable");
}

#[tokio::test]
async fn another_node_redeems_a_code_only_for_the_browser_that_started() {
    let mut provider = Provider::start().await;
    let flow = provider.node().start_code_flow(ATTEMPT, CONSOLE).await.unwrap();
    assert!(flow.url.contains("code_challenge_method=S256") && !flow.url.contains(&flow.verifier));

    let nonce = flow.url.split('&').find_map(|pair| pair.strip_prefix("nonce=")).unwrap();
    let node = provider.node();
    for (verifier, issuer, expected) in [
        ("other", None, "wrong_nonce"),
        (flow.verifier.as_str(), Some("other".to_owned()), "wrong_issuer"),
        (flow.verifier.as_str(), None, "operator"),
    ] {
        // The provider rotates its key each time.
        provider.signer = p256();
        provider.serve(&json!({"id_token": provider.token(&json!({"aud": "console", "nonce": nonce}))}));
        let callback = Callback { redirect_uri: CONSOLE.into(), code: "c".into(), verifier: verifier.into(), issuer };
        assert_eq!(outcome(node.redeem_code(ATTEMPT, callback).await), expected);
    }
}

#[tokio::test]
async fn the_device_flow_polls_once_and_reads_groups_from_the_user_info() {
    let provider = Provider::start().await;
    let node = provider.node();
    assert_eq!(node.start_device_flow(ATTEMPT).await.unwrap().user_code, "u");
    let poll = || node.poll_device_flow(ATTEMPT, "d", None);
    let fail = |error: &str| provider.server.answer(Answer::Json(400, json!({"error": error}).to_string()));
    fail("authorization_pending");
    assert!(matches!(poll().await, Ok(DevicePoll::Pending { slow_down: false })));
    fail("slow_down");
    assert!(matches!(poll().await, Ok(DevicePoll::Pending { slow_down: true })));
    fail("invalid_client");
    assert!(poll().await.unwrap_err().to_string().contains("check client_id, client_secret"));

    let mut claims = provider.claims(&json!({"aud": "console"}));
    claims.as_object_mut().unwrap().remove("groups");
    let id_token = provider.signer.token(Algorithm::ES256, Some("k"), &claims);
    provider.serve(&json!({"id_token": id_token, "sub": "other", "groups": ["ops"]}));
    assert!(poll().await.unwrap_err().to_string().contains("groups is missing"));
    provider.serve(&json!({"id_token": id_token, "sub": "ada", "groups": ["ops"]}));
    assert!(matches!(poll().await, Ok(DevicePoll::Granted(Grant { role: Role::Operator, .. }))));
}

#[tokio::test]
async fn the_test_names_a_mistake_and_the_provider_stays_listed() {
    let provider = Provider::start().await;
    for (changes, problem) in [
        (json!({"issuer": "https://localhost"}), "set issuer to"),
        (json!({"jwks_uri": null}), "not an OpenID discovery document"),
        (json!({"keys": []}), "contains no key"),
        (json!({"token_endpoint_auth_methods_supported": ["private_key_jwt"]}), "accepts no client_secret"),
        (json!({"device_authorization_endpoint": null}), "has no device_authorization_endpoint"),
    ] {
        provider.serve(&changes);
        let node = provider.node();
        let report = format!("{:?}", node.test("staff", CONSOLE, None).await.unwrap());
        assert!(report.contains(problem), "{report}");
        assert_eq!(node.interactive_providers(), ["staff"]);
    }
}

#[tokio::test]
async fn only_a_verified_address_becomes_the_name() {
    let provider = Provider::start().await;
    for (in_token, user_info, name) in [
        (json!({"email": "a@b"}), json!({"email": "a@b", "email_verified": true}), "a@b"),
        (json!({"email": "a@b"}), json!({"email": "c@d", "email_verified": true}), "ada"),
        (json!({"email_verified": true}), json!({"email": "a@b", "email_verified": false}), "ada"),
    ] {
        let id_token = provider.token(&merged(json!({"aud": "console"}), &in_token));
        provider.serve(&merged(json!({"id_token": id_token, "sub": "ada"}), &user_info));
        let poll = provider.node().poll_device_flow(ATTEMPT, "d", None).await;
        assert!(matches!(&poll, Ok(DevicePoll::Granted(grant)) if grant.person.name == name), "{poll:?}");
    }
}

#[tokio::test]
async fn a_callback_needs_the_issuer_if_the_provider_advertises_it() {
    let provider = Provider::start().await;
    provider.serve(&json!({"authorization_response_iss_parameter_supported": true}));
    let callback = Callback { redirect_uri: CONSOLE.into(), code: "c".into(), verifier: "v".into(), issuer: None };
    assert_eq!(outcome(provider.node().redeem_code(ATTEMPT, callback).await), "wrong_issuer");
}

#[tokio::test]
async fn a_wrong_audience_names_those_of_all_providers_of_the_issuer() {
    let provider = Provider::start().await;
    let catalog = ResourceCatalog::default();
    let mut entries = Vec::new();
    for (name, audiences) in [("a", json!(["x"])), ("b", json!(["y"])), ("c", json!([]))] {
        let settings = json!({"issuer": provider.server.url(""), "audiences": audiences, "rules": []});
        entries.push((name.to_owned(), serde_json::from_value(settings).unwrap()));
    }

    catalog.set::<SsoProviderKind>(SsoProviderKind::compile(entries));
    let node = OpenIdConnect::new(catalog.watch(), Vec::new(), Proxies::default(), Box::new(|_, _, _| {}));
    let error = node.verify_bearer(&provider.token(&json!({})), ATTEMPT.source).await.unwrap_err();
    assert!(error.to_string().ends_with(r#"["x", "y"]"#), "{error}");
}

#[tokio::test]
async fn a_device_request_has_the_secret_in_the_form_unless_the_provider_needs_the_header() {
    const FORM: &str = "client_id=console&client_secret=s";
    const HEADER: &str = "authorization: Basic";
    let both = json!(["client_secret_basic", "client_secret_post"]);

    for (methods, rejected, expected) in [
        (both.clone(), "nothing", vec![FORM]),
        (both, FORM, vec![FORM, HEADER]),
        (json!(["client_secret_post"]), "nothing", vec![FORM]),
        (json!(["client_secret_basic"]), "nothing", vec![HEADER]),
        (json!(null), "nothing", vec![HEADER]),
    ] {
        let provider = Provider::start().await;
        let document = provider.document(&json!({"token_endpoint_auth_methods_supported": methods}));
        provider.server.answer(Answer::Unless(rejected, document));

        provider.node().start_device_flow(ATTEMPT).await.unwrap();

        let mut used = Vec::new();
        for request in provider.server.requests() {
            used.extend([FORM, HEADER].into_iter().filter(|method| request.contains(method)));
        }
        assert_eq!(used, expected, "{methods}");
    }
}

#[tokio::test]
async fn a_token_may_have_64_kib() {
    let provider = Provider::start().await;
    let node = provider.node();
    let token = |audience: &str, bytes: usize| provider.token(&json!({"aud": audience, "more": "x".repeat(bytes)}));

    assert_eq!(outcome(node.verify_bearer(&token("api", 48_000), ATTEMPT.source).await), "operator");
    provider.serve(&json!({"id_token": token("console", 48_000), "access_token": token("api", 48_000)}));
    assert!(matches!(node.poll_device_flow(ATTEMPT, "d", None).await, Ok(DevicePoll::Granted(_))));

    let error = node.verify_bearer(&token("api", 50_000), ATTEMPT.source).await.unwrap_err();
    assert!(error.to_string().contains("larger than 64 KiB"), "{error}");
    provider.serve(&json!({"id_token": token("console", 50_000)}));
    let error = node.poll_device_flow(ATTEMPT, "d", None).await.unwrap_err();
    assert!(error.to_string().contains("larger than 64 KiB"), "{error}");
}

#[tokio::test]
async fn each_endpoint_of_a_provider_has_its_own_route() {
    let provider = Provider::start().await;
    let proxy = Server::start(Answer::Json(403, String::new())).await;
    provider.serve(&json!({"device_authorization_endpoint": "https://id.test/device"}));

    let error = provider.node_with(through(&proxy)).start_device_flow(ATTEMPT).await.err().unwrap().to_string();
    assert!(error.contains("(HTTPS_PROXY) refused the connection") && !error.contains("hunter2"), "{error}");

    // Discovery and keys are on loopback, where plain HTTP must stay.
    let requests = proxy.requests();
    assert_eq!(requests.len(), 1);
    assert!(requests[0].starts_with("CONNECT id.test:443 ") && requests[0].contains(PROXY_AUTHORIZATION));
}
