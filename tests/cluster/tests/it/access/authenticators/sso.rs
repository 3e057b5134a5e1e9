//! Single sign-on on three nodes, with a mock provider that approves every sign-in.

use super::{SOON, world::now_s};
use crate::access::jwt::es256;
use crate::common::{call, call_as, cli, outcome, parsed};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rcgen::{KeyPair, PublicKeyData as _};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, deadline};
use serde_json::{Value, json};
use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt as _,
};

/// The person has the name of the local administrator.
fn jwt(key: &KeyPair, issuer: &str, audience: &str) -> String {
    let claims = json!({"iss": issuer, "aud": audience, "sub": ADMIN.0, "exp": now_s() + 600, "groups": ["ops"]});
    es256(key, None, &claims)
}

/// Serves one document at every endpoint until the process exits, and returns the issuer.
fn start_provider(key: &KeyPair) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (x, y) = key.der_bytes()[1..].split_at(32);
    let document = json!({
        "issuer": url, "jwks_uri": url, "token_endpoint": url, "device_authorization_endpoint": url,
        "keys": [{"kty": "EC", "crv": "P-256", "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)}],
        "access_token": "a", "token_type": "Bearer", "id_token": jwt(key, &url, "console"),
        "device_code": "d", "user_code": "u", "verification_uri": url, "expires_in": 60, "interval": 1,
    })
    .to_string();

    let respond = move |mut stream: TcpStream| -> io::Result<u64> {
        stream.read_exact(&mut [0])?;
        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{document}", document.len())?;
        io::copy(&mut stream, &mut io::sink())
    };
    std::thread::Builder::new().spawn(move || listener.incoming().flatten().map(respond).for_each(drop)).unwrap();
    url
}

#[test]
fn a_sign_in_works_on_every_node_until_its_rule_is_withdrawn() {
    let cluster = Cluster::beside_others();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let home = tempfile::tempdir().unwrap();
    let issuer = start_provider(&key);
    let admit = |groups: &[&str]| {
        let rules: Vec<Value> =
            groups.iter().map(|group| json!({"claims": {"groups": group}, "role": "viewer"})).collect();
        let body = json!({"issuer": issuer, "client_id": "console", "audiences": ["api"], "rules": rules});
        for node in 0..3 {
            deadline::until("the node uses the provider", SOON, || {
                let response = call(&cluster, (node, ADMIN), "PUT", "sso-providers/staff", &body);
                if response.status < 300 { Ok(()) } else { Err(response.text()) }
            });
        }
    };

    let statuses = |token: &str, path: &str| {
        let header = format!("Bearer {token}");
        [2, 1, 0].map(|node| call_as(&cluster, (node, header.as_str()), "GET", path, &[], &Value::Null).status)
    };

    let read = |path: &str| parsed(&call(&cluster, (0, ADMIN), "GET", path, &Value::Null));
    let put_user = |path: &str| call(&cluster, (0, ADMIN), "PUT", path, &json!({"password": "seven green kettles"}));
    assert_eq!(put_user("users/sso%3Aold").status, 201);

    let plan_rejects = |name: &str| {
        let entry = json!({"section": "users", "name": name, "fields": {}, "references": ["password"]});
        let body = json!({"manifest": {"sections": ["users"], "entries": [entry]}});
        let plan = parsed(&call(&cluster, (0, ADMIN), "POST", "manifest/plan", &body));
        plan["errors"].to_string().contains("must not start with sso:")
    };
    assert!(!plan_rejects("sso:new"));

    admit(&["ops"]);
    assert_eq!(["sso:old", "sso:new"].map(plan_rejects), [false, true]);
    assert_eq!(put_user("users/sso%3Aold").status, 200);
    assert!(put_user("users/sso%3Anew").text().contains("must not start with sso:"));

    let second = json!({"issuer": issuer, "client_id": "other", "rules": []});
    assert!(call(&cluster, (0, ADMIN), "PUT", "dry-run/sso-providers/other", &second).text().contains("sso:old"));

    let rejection = |token: &str| {
        let header = format!("Bearer {token}");
        call_as(&cluster, (0, header.as_str()), "GET", "nodes", &[], &Value::Null).text()
    };

    assert_eq!(statuses(&jwt(&key, &issuer, "api"), "nodes"), [200; 3]);
    assert_eq!(statuses(&jwt(&key, &issuer, "devices"), "nodes"), [401; 3]);
    assert!(read("refusals").to_string().contains("wrong_audience"));
    assert!(!read("refusals").to_string().contains(":0\""));
    assert!(rejection(&jwt(&key, &issuer, "devices")).contains("rollcall rejections"));
    let proxied = format!("Bearer {}", jwt(&key, &issuer, "api"));
    for (site, status) in [("same-origin", 204), ("same-site", 401), ("cross-site", 401)] {
        let headers = [("Sec-Fetch-Site", site)];
        assert_eq!(
            call_as(&cluster, (0, proxied.as_str()), "DELETE", "sign-in", &headers, &Value::Null).status,
            status
        );
    }

    for (name, code) in [("login", 0), ("nodes", 0), ("logout", 0), ("nodes", 1)] {
        let mut command = cli(&cluster, (0, ADMIN), &[name]);
        command.env_remove("ROLLCALL_USER").env_remove("ROLLCALL_PASSWORD").env("XDG_CONFIG_HOME", home.path());
        let (exit_code, output) = outcome(command.output());
        assert_eq!(exit_code, Some(code), "{name}: {output}");
        assert!(name != "login" || output.contains("scopes (all) and fleets (all)"), "{output}");
    }
    assert_eq!(home.path().join("rollcall/sign-ins.toml").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(read("tokens")["tokens"], json!([]));
    for path in ["audit?action=sign_in", "audit?action=delete_token"] {
        assert!(read(path).to_string().contains(&format!("sso:{}", ADMIN.0)), "{path}");
    }

    let code = json!({"provider": "staff", "device_code": "d"});
    let approved = parsed(&call_as(&cluster, (0, "none"), "POST", "sign-in/device-code", &[], &code));
    let token = approved["session"]["token"].as_str().unwrap();
    assert_eq!((statuses(token, "nodes"), statuses(token, "settings")), ([200; 3], [403; 3]));
    assert!(read("tokens").to_string().contains("staff, rule 1 ("));
    for (groups, status) in [(["ops", "others"], 200), (["others", "ops"], 401), (["ops", "others"], 401)] {
        admit(&groups);
        assert_eq!(statuses(token, "nodes"), [status; 3]);
    }
    assert!(rejection(token).contains("rollcall login"));
}

#[test]
fn a_narrowed_rule_ends_a_subscription_before_its_next_message() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let issuer = start_provider(&key);
    let change = |method: &str, path: &str, body: Value| {
        deadline::until("the request is accepted", SOON, || {
            let response = call(&cluster, (0, ADMIN), method, path, &body);
            if response.status < 300 { Ok(()) } else { Err(response.text()) }
        });
    };
    let allow = |scopes: Value| {
        let rule = json!({"claims": {"groups": "ops"}, "role": "operator", "scopes": scopes});
        change("PUT", "sso-providers/staff", json!({"issuer": issuer, "audiences": ["api"], "rules": [rule]}));
    };
    allow(Value::Null);

    let mut socket = TcpStream::connect(cluster.nodes[0].addresses.admin).unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    let token = jwt(&key, &issuer, "api");
    write!(socket, "GET /api/v1/subscribe?filter=a HTTP/1.1\r\nHost: n\r\nAuthorization: Bearer {token}\r\n\r\n")
        .unwrap();
    let mut lines = BufReader::new(socket).lines().map(Result::unwrap).filter(|line| line.starts_with('{'));
    assert!(lines.next().unwrap().contains("started"));

    allow(json!(["status"]));
    change("POST", "messages", json!({"topic": "a", "payload": "confidential"}));

    let line = lines.next().unwrap();
    assert!(line.contains("no longer allow"), "{line}");
}
