//! The HTTP authenticator against servers that answer rightly, late, never, elsewhere, or with nonsense.

use crate::{
    PROXY_AUTHORIZATION, presented,
    server::{Answer, Server},
    through,
};
use rollcall_authenticators::{BodyFormat, HttpAuthenticator, HttpMethod, HttpSettings, OutagePolicy, OutboundTls};
use rollcall_contracts::{
    AuthenticationResult, Authenticator, AuthenticatorUnavailable, PresentedCredentials, ReloadedLogin, SavedLogin,
};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;

const ALLOW: &str = r#"{"result": "allow"}"#;

fn settings(url: String) -> HttpSettings {
    let pairs = |pairs: &[(&str, &str)]| pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    HttpSettings {
        method: HttpMethod::Post,
        url,
        headers: pairs(&[("x-client", "${ClientId}/${PeerHost}")]),
        body: pairs(&[("clientid", "${ClientId}"), ("username", "${Username}"), ("password", "${Password}")]),
        format: BodyFormat::Json,
        user_properties: false,
        connect_timeout: Duration::from_millis(500),
        response_timeout: Duration::from_millis(500),
        requests_max: 8,
        outage_policy: OutagePolicy::Refuse,
        tls: OutboundTls::default(),
        proxies: Default::default(),
    }
}

fn made(settings: &HttpSettings) -> HttpAuthenticator {
    HttpAuthenticator::new(settings).unwrap()
}

async fn ask(http: &HttpAuthenticator) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
    http.authenticate(&presented(Some("ada"), Some("s3cret&+ü"))).await
}

#[tokio::test]
async fn the_http_response_decides_the_login() {
    let server = Server::start(Answer::Json(200, ALLOW.into())).await;
    let http = made(&settings(server.url("/auth")));
    for (status, body, superuser, expected) in [
        (200, ALLOW, false, "accepted"),
        (200, r#"{"result": "allow", "is_superuser": true, "more": [1]}"#, true, "accepted"),
        (204, "", false, "accepted"),
        (200, r#"{"result": "deny", "is_superuser": true}"#, false, "refused"),
        (200, r#"{"result": "ignore"}"#, false, "not mine"),
        (201, ALLOW, false, "not mine"),
        (401, r#"{"result": "deny"}"#, false, "not mine"),
        (404, "", false, "not mine"),
        (302, "", false, "not mine"),
        (500, ALLOW, false, "cannot say"),
        (503, "", false, "cannot say"),
        (200, "", false, "cannot say"),
        (200, "allow", false, "cannot say"),
        (200, r#"{"result": "Allow"}"#, false, "cannot say"),
        (200, r#"{"is_superuser": true}"#, false, "cannot say"),
        (200, r#"{"result": "allow", "is_superuser": "yes"}"#, false, "cannot say"),
    ] {
        server.answer(Answer::Json(status, body.into()));

        let verdict = ask(&http).await;
        let said = match &verdict {
            Ok(AuthenticationResult::Accepted(account)) => {
                assert_eq!((account.username.as_str(), account.superuser), ("ada", superuser));
                "accepted"
            }
            Ok(AuthenticationResult::Refused | AuthenticationResult::Expired) => "refused",
            Ok(AuthenticationResult::NotApplicable) => "not mine",
            Ok(AuthenticationResult::Busy) => "busy",
            Err(AuthenticatorUnavailable) => "cannot say",
        };
        assert_eq!(said, expected, "{status} {body}");
    }

    server.answer(Answer::Raw(b"HTTP/1.1 200 X\r\ncontent-length: 19\r\n\r\n{\"result\": \"allow\"}".to_vec()));
    assert_eq!(ask(&http).await, Err(AuthenticatorUnavailable), "without application/json it is no answer");
}

#[tokio::test]
async fn a_slow_down_or_endless_response_is_unavailable_and_allows_fallback() {
    let server = Server::start(Answer::Silence).await;
    let gone = {
        let server = Server::start(Answer::Silence).await;
        server.url("/")
    };

    let endless = b"HTTP/1.1 200 X\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n20000\r\n";
    let endless = [&endless[..], &vec![b' '; 0x20000], b"\r\n0\r\n\r\n"].concat();
    let broken = b"HTTP/1.1 200 X\r\ncontent-type: application/json\r\ncontent-length: 90\r\n\r\n{".to_vec();
    let short = Duration::from_millis(80);
    let impatient = HttpSettings { connect_timeout: short, response_timeout: short, ..settings(server.url("/")) };
    let refusing = made(&impatient);

    let ignoring = made(&HttpSettings { outage_policy: OutagePolicy::Ignore, ..impatient });
    for answer in [
        Answer::Silence,
        Answer::HangUp,
        Answer::After(Duration::from_secs(30), ALLOW.into()),
        Answer::Raw(endless),
        Answer::Raw(broken),
        Answer::Raw(b"nonsense\r\n\r\n".to_vec()),
    ] {
        server.answer(answer.clone());
        assert_eq!(ask(&refusing).await, Err(AuthenticatorUnavailable), "{answer:?}");
        assert_eq!(ask(&ignoring).await, Ok(AuthenticationResult::NotApplicable), "{answer:?}");
    }
    assert_eq!(ask(&made(&settings(gone))).await, Err(AuthenticatorUnavailable));

    // It comes back.
    server.answer(Answer::After(Duration::from_millis(20), ALLOW.into()));
    assert!(matches!(ask(&made(&settings(server.url("/")))).await, Ok(AuthenticationResult::Accepted(_))));
}

#[tokio::test]
async fn request_templates_escape_substituted_values() {
    let server = Server::start(Answer::Json(200, ALLOW.into())).await;
    let http = made(&settings(server.url("/auth?x=1")));
    ask(&http).await.unwrap();
    let request = server.requests().pop().unwrap();
    let (head, body) = request.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("POST /auth?x=1 HTTP/1.1\r\n") && head.contains("x-client: c/127.0.0.1"), "{head}");
    let body: Value = serde_json::from_str(body).unwrap();
    assert_eq!(body, json!({"clientid": "c", "username": "ada", "password": "s3cret&+ü"}));

    let form = made(&HttpSettings { format: BodyFormat::Form, ..settings(server.url("/")) });
    ask(&form).await.unwrap();
    let request = server.requests().pop().unwrap();
    assert!(request.ends_with("\r\n\r\nclientid=c&username=ada&password=s3cret%26%2B%C3%BC"), "{request}");

    let get = HttpSettings { method: HttpMethod::Get, ..settings(server.url("/of/${Username}/${ClientId}")) };
    let get = made(&get);
    let odd = presented(Some("../a b?&/ü"), None);
    get.authenticate(&odd).await.unwrap();
    let request = server.requests().pop().unwrap();
    let line = "GET /of/..%2Fa%20b%3F%26%2F%C3%BC/c?clientid=c&username=..%2Fa+b%3F%26%2F%C3%BC HTTP/1.1\r\n";
    assert!(request.starts_with(line), "{request}");

    // What would begin another header, or another host, is no client that the service would allow.
    let before = server.requests().len();
    let named =
        made(&HttpSettings { headers: vec![("x-user".into(), "${Username}".into())], ..settings(server.url("/")) });
    assert_eq!(named.authenticate(&presented(Some("a\r\nx-admin: 1"), None)).await, Ok(AuthenticationResult::Refused));
    assert_eq!(server.requests().len(), before);
}

#[tokio::test]
async fn user_properties_become_prefixed_headers_within_limits() {
    let server = Server::start(Answer::Json(200, ALLOW.into())).await;
    let http = made(&HttpSettings { user_properties: true, ..settings(server.url("/")) });
    let verdict = async |properties: &[(&str, &str)]| {
        let properties: Vec<_> = properties.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        http.authenticate(&PresentedCredentials { user_properties: &properties, ..presented(Some("ada"), None) }).await
    };
    let good = verdict(&[("Region", "eu"), ("region", "ü 1"), ("host", "evil")]).await;
    assert!(matches!(good, Ok(AuthenticationResult::Accepted(_))), "{good:?}");
    let request = server.requests().pop().unwrap();
    for line in ["mqtt-user-property-region: eu", "mqtt-user-property-region: ü 1", "mqtt-user-property-host: evil"] {
        assert!(request.contains(&format!("\r\n{line}\r\n")), "{request}");
    }
    assert!(request.contains(&format!("\r\nhost: {}\r\n", server.address)), "{request}");

    let many = vec![("a", "b"); 33];
    let long = "x".repeat(8 * 1024);
    let asked = server.requests().len();
    for refused in [&many[..], &[("a", &long)], &[("a b", "")], &[("a", "b\r\nx-admin: 1")], &[("a: b\r\nc", "")]] {
        assert_eq!(verdict(refused).await, Ok(AuthenticationResult::Refused), "{refused:?}");
    }
    assert_eq!(server.requests().len(), asked);
    let without = made(&settings(server.url("/")));
    let properties = [("region".to_owned(), "eu".to_owned())];
    without
        .authenticate(&PresentedCredentials { user_properties: &properties, ..presented(Some("ada"), None) })
        .await
        .unwrap();
    assert!(!server.requests().pop().unwrap().contains("user-property"));
}

#[tokio::test]
async fn no_redirect_is_followed() {
    let evil = Server::start(Answer::Json(200, ALLOW.into())).await;
    let away = format!("HTTP/1.1 307 X\r\nlocation: {}\r\ncontent-length: 0\r\n\r\n", evil.url("/"));
    let server = Server::start(Answer::Raw(away.into_bytes())).await;
    assert_eq!(ask(&made(&settings(server.url("/")))).await, Ok(AuthenticationResult::NotApplicable));
    assert_eq!(evil.requests().len(), 0);
}

#[tokio::test]
async fn concurrent_requests_and_their_queue_time_are_limited() {
    let server = Server::start(Answer::After(Duration::from_millis(30), ALLOW.into())).await;
    let http = Arc::new(made(&HttpSettings { requests_max: 2, ..settings(server.url("/")) }));
    let ask_all = async |count: usize| {
        let mut asking = JoinSet::new();
        for _ in 0..count {
            let http = http.clone();
            asking.spawn(async move { ask(&http).await });
        }
        asking.join_all().await
    };

    assert!(ask_all(8).await.into_iter().all(|verdict| matches!(verdict, Ok(AuthenticationResult::Accepted(_)))));
    assert_eq!(server.most_at_once(), 2);

    server.answer(Answer::Silence);
    assert!(ask_all(8).await.into_iter().all(|verdict| verdict == Err(AuthenticatorUnavailable)));
    assert_eq!(server.most_at_once(), 2);
}

#[test]
fn invalid_http_settings_are_rejected_with_a_remedy() {
    let problem = |change: &dyn Fn(&mut HttpSettings)| {
        let mut settings = settings("http://127.0.0.1/".into());
        change(&mut settings);
        HttpAuthenticator::new(&settings).map(drop).unwrap_err().to_string()
    };

    for (change, says) in [
        (&(|s: &mut HttpSettings| s.url = "http://${ClientId}/".into()) as &dyn Fn(&mut HttpSettings), "URL"),
        (&|s: &mut HttpSettings| s.url = "http://host${ClientId}/".into(), "after the host"),
        (&|s: &mut HttpSettings| s.url = "gopher://host/".into(), "http://"),
        (&|s: &mut HttpSettings| s.url = "http://host/${Who}".into(), "${Who} is not a valid placeholder"),
        (&|s: &mut HttpSettings| s.headers = vec![("a b".into(), "c".into())], "not a valid header name"),
        (&|s: &mut HttpSettings| s.body = vec![("a".into(), "${".into())], "not closed"),
    ] {
        let problem = problem(change);
        assert!(problem.contains(says), "{problem}");
    }
}

#[tokio::test]
async fn restrictions_apply_or_the_client_is_rejected() {
    let server = Server::start(Answer::Silence).await;
    let http = made(&HttpSettings { outage_policy: OutagePolicy::Ignore, ..settings(server.url("/")) });
    let login = async |acl: Value, expire_at: Value| {
        server.answer(Answer::Json(200, json!({"result": "allow", "acl": acl, "expire_at": expire_at}).to_string()));
        ask(&http).await.unwrap()
    };

    let deny = |topic| json!([{"permission": "deny", "action": "all", "topic": topic}]);
    let AuthenticationResult::Accepted(account) = login(deny("eq a/b"), json!(9e9)).await else { panic!("rejected") };
    assert_eq!(account.own_rules.as_ref().unwrap().subscription_policies()[0].resources, ["a/b"]);
    assert!(account.own_rules.as_ref().unwrap().is_from_backend());
    assert_eq!(account.expires_at_ms, Some(9_000_000_000_000));

    let result = login(json!([]), json!("")).await;
    assert!(matches!(result, AuthenticationResult::Accepted(account) if account.own_rules.is_none()));

    let quoted = json!([{"permission": "allow", "action": "pub", "topic": "a", "qos": "0,1", "retain": "all"}]);
    for acl in [deny("eq #"), json!({"pub": ["a"], "sub": null}), quoted] {
        let result = login(acl, json!("9000000000")).await;
        assert!(matches!(result, AuthenticationResult::Accepted(account) if account.own_rules.is_some()));
    }
    assert_eq!(login(Value::Null, json!(1)).await, AuthenticationResult::Expired);

    for acl in [json!({"deny": ["a"]}), json!({"pub": 1}), json!([{}])] {
        assert_eq!(login(acl, Value::Null).await, AuthenticationResult::Refused);
    }

    for (expire_at, expected) in [(0, None), (9_000_000_000_000_u64, Some(9_000_000_000_000))] {
        let result = login(Value::Null, json!(expire_at)).await;
        assert!(matches!(result, AuthenticationResult::Accepted(account) if account.expires_at_ms == expected));
    }

    for expire_at in [json!("soon"), json!(-1), json!(1.9e15)] {
        assert_eq!(login(Value::Null, expire_at).await, AuthenticationResult::Refused);
    }
}

#[tokio::test]
async fn logins_beyond_the_rate_of_a_working_service_are_busy() {
    let server = Server::start(Answer::After(Duration::from_millis(30), ALLOW.into())).await;
    let http = Arc::new(made(&HttpSettings { requests_max: 1, ..settings(server.url("/")) }));
    let logins: JoinSet<_> = std::iter::repeat_n(http, 200).map(|http| async move { ask(&http).await }).collect();
    assert!(logins.join_all().await.contains(&Ok(AuthenticationResult::Busy)));
}

#[tokio::test]
async fn a_404_revokes_a_login_only_with_a_json_body() {
    let login = SavedLogin::new("http", &presented(Some("ada"), Some("secret")), None);
    for (kind, revokes) in
        [("Application/JSON; charset=utf-8", true), ("application/problem+json", true), ("text/html", false)]
    {
        let response = format!("HTTP/1.1 404 X\r\ncontent-type: {kind}\r\ncontent-length: 2\r\n\r\n{{}}");
        let server = Server::start(Answer::Raw(response.into_bytes())).await;
        let reloaded = made(&settings(server.url("/auth"))).reload(&login).await;
        assert!(matches!((reloaded, revokes), (Ok(ReloadedLogin::Revoked(_)), true) | (Err(_), false)), "{kind}");
    }
}

#[tokio::test]
async fn a_rejection_by_the_proxy_is_an_outage_and_revokes_no_login() {
    let proxy = Server::start(Answer::Json(200, ALLOW.into())).await;
    let http = made(&HttpSettings { proxies: through(&proxy), ..settings("http://auth.test/check".to_owned()) });

    assert!(matches!(ask(&http).await, Ok(AuthenticationResult::Accepted(_))));
    let request = proxy.requests().remove(0);
    assert!(request.starts_with("POST http://auth.test/check ") && request.contains(PROXY_AUTHORIZATION), "{request}");

    let login = SavedLogin::new("http", &presented(Some("ada"), Some("secret")), None);
    for status in [407, 502] {
        proxy.answer(Answer::Json(status, String::new()));
        assert!(ask(&http).await.is_err());
        assert!(http.reload(&login).await.is_err());

        let (error, _) = http.health().last_error.unwrap();
        assert!(error.contains("(HTTP_PROXY)") && !error.contains("hunter2"), "{error}");
    }
}
