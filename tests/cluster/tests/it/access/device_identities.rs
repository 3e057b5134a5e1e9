//! Device identities: tokens, keys, properties, and their survival of restarts and restores.

use crate::common::{assert_closed, call, cli, next_publish, outcome, parsed};
use crate::inboxes::devices::{WITHIN, arrive, subscribed};
use crate::rules::{api, assert_error, put_rule as put};
use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit as _, Mac};
use rollcall_client::http::encode_segment;
use rollcall_test_cluster::config::{ADMIN, OPERATOR, USER};
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version, properties, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline, http};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const OTHER_KEY: &str = "YW5vdGhlci1rZXktb2YtYS1kZXZpY2U=";
const FAR_FUTURE_S: u64 = 9_000_000_000;
const BAD_CREDENTIALS: u8 = 0x86;
const NOT_AUTHORIZED: u8 = 0x87;
const SESSION_TAKEN_OVER: u8 = 0x8E;
const ADMINISTRATIVE_ACTION: u8 = 0x98;
const IMPORTED: usize = 2500;

const ODD_ID: &str = "line 7/*~(1)!'é+&=";
/// `sr` and `sig` for [`ODD_ID`], [`KEY`] and [`FAR_FUTURE_S`], as each language's own encoder and HMAC produce them.
const ENCODED: [(&str, &str, &str); 6] = [
    (
        "Java URLEncoder",
        "line+7%2F*%7E%281%29%21%27%C3%A9%2B%26%3D",
        "rooKm434VMrcb0plAnFZmzMQh3G3vk%2BDcs6lkYYpUoI%3D",
    ),
    (
        "Python quote_plus",
        "line+7%2F%2A~%281%29%21%27%C3%A9%2B%26%3D",
        "ecPDr0H93bEFW4C86nWPHAcZs5gW6FzN14VB4yDHxAw%3D",
    ),
    (
        "JavaScript encodeURIComponent",
        "line%207%2F*~(1)!'%C3%A9%2B%26%3D",
        "3rKhDOmET2nMqRGyTIryd87v9XPWJ4P0rtR5QcmDXww%3D",
    ),
    ("C# HttpUtility", "line+7%2f*%7e(1)!%27%c3%a9%2b%26%3d", "rdHqBXrAAn7NsWuYjmG2yOXmQ6lrKxEff7Rub6CJWHI%3d"),
    ("C# WebUtility", "line+7%2F*%7E(1)!%27%C3%A9%2B%26%3D", "Bm8XFez%2BaR5j5SDuzBDbkIykhf9rlamIAhFGQ68TLVg%3D"),
    ("C# Uri", "line%207%2F%2A~%281%29%21%27%C3%A9%2B%26%3D", "T2T4ryjrH%2FN8Ex9wP43rsCPxbiHtVe%2FOPXpxZXgoUg0%3D"),
];

fn options() -> Options {
    let more = "[auth]\nauthenticators = [\"device_secret\", \"users\"]\n".to_owned();
    Options { more, ..Options::beside_others() }
}

fn token(id: &str, key: &str, expiry_s: u64) -> String {
    let mac = Hmac::<sha2::Sha256>::new_from_slice(&STANDARD.decode(key).unwrap()).unwrap();
    let signature = STANDARD.encode(mac.chain_update(format!("{id}\n{expiry_s}")).finalize().into_bytes());
    format!("SharedAccessSignature sr={id}&sig={}&se={expiry_s}", encode_segment(&signature))
}

fn with_password(id: &str, password: &str) -> Connect {
    Connect::new(Version::V5, id).account(Some("unverified"), Some(password))
}

fn device(id: &str, key: &str) -> Connect {
    with_password(id, &token(id, key, FAR_FUTURE_S))
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

#[track_caller]
fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    let (code, text) = outcome(cli(cluster, (0, ADMIN), arguments).output());
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
    text
}

/// The client learns only the code, and `rollcall rejections` shows the cause.
#[track_caller]
fn assert_rejected(cluster: &Cluster, connect: &Connect, cause: &str) {
    let refused = Connection::connect(cluster.nodes[1].addresses.mqtt, connect).err();
    assert_eq!(refused, Some(Refused::Code(BAD_CREDENTIALS)), "{cause}");

    deadline::until(cause, WITHIN, || {
        let listed = run(cluster, &["rejections"]);
        assert!(!listed.contains("sig="), "{listed}");
        let is_listed = listed.lines().any(|line| line.contains(cause) && line.contains(&connect.client_id()));
        if is_listed { Ok(()) } else { Err(listed) }
    });
}

fn tokens_of_every_encoder_log_in(cluster: &Cluster) {
    put(cluster, &format!("device-identities/{}", encode_segment(ODD_ID)), &json!({"secondary_key": KEY}));
    for (place, (encoder, resource, signature)) in ENCODED.into_iter().enumerate() {
        let token = format!("SharedAccessSignature sr={resource}&sig={signature}&se={FAR_FUTURE_S}");
        let connected = Connection::connect(cluster.nodes[place % 3].addresses.mqtt, &with_password(ODD_ID, &token));
        assert_eq!(connected.err(), None, "{encoder}");
    }
}

fn wrong_tokens_are_rejected_with_their_cause(cluster: &Cluster) {
    put(cluster, "device-identities/car", &json!({"primary_key": KEY}));
    put(cluster, "device-identities/van", &json!({"primary_key": KEY}));
    assert_rejected(cluster, &with_password("car", &token("car", KEY, now_s() - 100)), "token expired 1");
    assert_rejected(cluster, &device("car", OTHER_KEY), "matches neither key");
    assert_rejected(cluster, &with_password("van", &token("car", KEY, FAR_FUTURE_S)), "for another client id");
    assert_rejected(cluster, &device("ghost", KEY), "no device identity");
    assert_rejected(cluster, &with_password("van", "SharedAccessSignature sr=van"), "malformed");

    let (mut expiring, _) = arrive(cluster, 0, &with_password("car", &token("car", KEY, now_s() + 4)));
    assert!(!expiring.to_the_end(WITHIN).unwrap().is_empty(), "a connection ends with its token");
}

fn disabling_or_deleting_disconnects_the_device(cluster: &Cluster) {
    for (command, cause) in [("disable", "is disabled"), ("remove", "no device identity")] {
        put(cluster, &format!("device-identities/{command}"), &json!({"primary_key": KEY}));
        let (mut connection, _) = arrive(cluster, 2, &device(command, KEY));
        run(cluster, &["devices", command, command]);
        assert_closed(&mut connection, ADMINISTRATIVE_ACTION, WITHIN);
        cluster.wait_online(&[0, 1, 2], command, false, WITHIN);
        assert_rejected(cluster, &device(command, KEY), cause);
    }

    run(cluster, &["devices", "enable", "disable"]);
    cluster.connect_as(1, &device("disable", KEY)).ping().unwrap();
}

fn an_identity_reserves_its_client_id(cluster: &Cluster) {
    let other_user = user_connect(Version::V5, "tram").persistent(false);
    let (mut earlier, _) = arrive(cluster, 2, &other_user);
    put(cluster, "device-identities/tram?confirm=all", &json!({"primary_key": KEY}));

    let (mut tram, _) = arrive(cluster, 2, &device("tram", KEY));
    assert_closed(&mut earlier, SESSION_TAKEN_OVER, WITHIN);

    tram.ping().unwrap();
    drop(tram);
    cluster.wait_online(&[0, 1, 2], "tram", false, WITHIN);

    for node in &cluster.nodes {
        assert_eq!(Connection::connect(node.addresses.mqtt, &other_user).err(), Some(Refused::Code(NOT_AUTHORIZED)));
    }
    assert!(run(cluster, &["rejections"]).contains("has a device identity"));

    let authorization = http::basic(USER.0, USER.1);
    let target = "/topics/trams?client_id=tram";
    let headers = [("Authorization", authorization.as_str())];
    assert_error(&http::post(cluster.nodes[0].addresses.http, target, &headers, b"forged").unwrap(), 403, "reserved");

    run(cluster, &["devices", "remove", "tram"]);
    cluster.connect_as(0, &other_user).ping().unwrap();
}

fn a_rotation_closes_only_a_connection_of_the_replaced_key(cluster: &Cluster) {
    for id in ["bus", "coach"] {
        put(cluster, &format!("device-identities/{id}"), &json!({"primary_key": KEY, "secondary_key": OTHER_KEY}));
    }
    let (mut stolen, _) = arrive(cluster, 2, &device("bus", KEY));
    let (mut moved, _) = arrive(cluster, 2, &device("coach", OTHER_KEY));

    run(cluster, &["devices", "rotate", "coach", "primary"]);
    let (code, text) = outcome(cli(cluster, (0, ADMIN), &["devices", "rotate", "bus", "primary"]).output());
    assert!(code == Some(1) && text.contains("locks out 1 device"), "{text}");
    stolen.ping().unwrap();

    run(cluster, &["devices", "rotate", "bus", "primary", "--yes"]);
    let rotated = parsed(&api(cluster, 0, "GET", "device-keys/bus", &Value::Null));
    assert_closed(&mut stolen, NOT_AUTHORIZED, WITHIN);
    assert_rejected(cluster, &device("bus", KEY), "matches neither key");

    moved.ping().unwrap();
    for key in [OTHER_KEY, rotated["primary_key"].as_str().unwrap()] {
        cluster.connect_as(1, &device("bus", key)).ping().unwrap();
    }
}

fn only_an_admin_reads_keys_and_that_is_audited(cluster: &Cluster) {
    for path in ["device-keys", "device-keys/car"] {
        assert_eq!(call(cluster, (1, OPERATOR), "GET", path, &Value::Null).status, 403);
    }

    for path in ["device-identities", "device-identities/car"] {
        assert!(!parsed(&call(cluster, (1, OPERATOR), "GET", path, &Value::Null)).to_string().contains(KEY));
    }
    assert!(run(cluster, &["devices", "keys", "car"]).contains(KEY));

    let audit = api(cluster, 0, "GET", "audit", &Value::Null).text();
    assert!(audit.contains("read_device_keys") && !audit.contains(KEY), "{audit}");
    assert_error(&api(cluster, 0, "PUT", "device-identities/car", &json!({"primary_key": "YQ=="})), 422, "16");
}

fn assert_properties_reach_messages_and_wills(cluster: &Cluster) {
    let mut subscriber = subscribed(cluster, 0, &user_connect(Version::V5, "subscriber"), "meters/#", 1);
    let connect = Connect::new(Version::V311, "meter-7")
        .account(Some("meter"), Some(&token("meter-7", KEY, FAR_FUTURE_S)))
        .will("meters/gone", "", 1, false);
    let (mut meter, _) = arrive(cluster, 1, &connect);
    meter.publish_acknowledged("meters/reading", b"1", false).unwrap();
    drop(meter);

    for _ in 0..2 {
        let packet = next_publish(&mut subscriber, WITHIN);
        assert_eq!(properties::user_pairs(properties::of(&packet)), [("site", "hall 7")]);
    }
}

#[test]
fn device_identities_authenticate_and_survive_a_crash_and_a_restore() {
    let mut cluster = Cluster::start(options());
    tokens_of_every_encoder_log_in(&cluster);
    wrong_tokens_are_rejected_with_their_cause(&cluster);
    disabling_or_deleting_disconnects_the_device(&cluster);
    an_identity_reserves_its_client_id(&cluster);
    a_rotation_closes_only_a_connection_of_the_replaced_key(&cluster);
    only_an_admin_reads_keys_and_that_is_audited(&cluster);

    let folder = tempfile::tempdir().unwrap();
    let [csv, backup] = ["devices.csv", "backup"].map(|name| folder.path().join(name).to_str().unwrap().to_owned());
    let rows: String = (0..IMPORTED).map(|n| format!("meter-{n};{KEY};hall {n}\r\n")).collect();
    std::fs::write(&csv, format!("\u{feff}Client ID;Primary Key;property.site\r\n{rows}")).unwrap();
    assert!(run(&cluster, &["devices", "import", &csv]).contains(&format!("{IMPORTED} created")));
    assert!(run(&cluster, &["devices", "import", &csv]).contains(&format!("{IMPORTED} unchanged")));
    assert_eq!(run(&cluster, &["devices", "list", "--prefix", "meter-", "--json"]).lines().count(), IMPORTED);
    assert_properties_reach_messages_and_wills(&cluster);
    let exported = run(&cluster, &["devices", "export", "-"]);

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    assert!(run(&cluster, &["devices", "export", "-"]) == exported, "the identities differ after the crash");
    run(&cluster, &["backup", "--output", &backup]);
    drop(cluster);

    let mut cluster = Cluster::awaiting_restore(options());
    assert!(run(&cluster, &["restore", &backup]).contains(&format!("{} device identities", exported.lines().count())));
    cluster.wait_ready();
    assert!(run(&cluster, &["devices", "export", "-"]) == exported, "the identities differ after the restore");
    assert_properties_reach_messages_and_wills(&cluster);
}
