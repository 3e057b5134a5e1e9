//! Every authenticator of one node, in all versions of MQTT, with credentials that are right, wrong, expired and absent;
//! and what follows from them on an open connection.

pub(super) mod backends;
mod sso;
pub(super) mod world;

use crate::access::jwt::hs256;
use crate::common::assert_closed;
use crate::presence::events::{next_event, text, watcher};
use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{CertifiedIssuer, KeyPair};
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Identity, Refused, Version, kind};
use rollcall_test_cluster::{deadline, http, scram};
use serde_json::{Value, json};
use std::time::{Duration, Instant, SystemTime};
use world::{World, authority, identity, identity_until, now_s, world};

const SOON: Duration = Duration::from_secs(10);
const SECRET: &str = "a secret of the scenarios that is long enough";
/// Codes of a CONNACK in MQTT 5 and in MQTT 3.
const WELCOME: (u8, u8) = (0, 0);
const BAD_CREDENTIALS: (u8, u8) = (0x86, 4);
const NOT_AUTHORIZED: (u8, u8) = (0x87, 5);
const UNAVAILABLE: (u8, u8) = (0x88, 3);
const VERSIONS: [Version; 3] = [Version::V31, Version::V311, Version::V5];

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn secret_token(claims: &Value) -> String {
    hs256(SECRET.as_bytes(), None, claims)
}

fn assert_code(outcome: Result<Connection, Refused>, (v5, v3): (u8, u8), version: Version, what: &str) {
    let code = match outcome {
        Ok(mut connection) => {
            connection.ping().unwrap();
            0
        }
        Err(Refused::Code(code)) => code,
        Err(other) => panic!("{what}: {other:?}"),
    };
    assert_eq!(code, if version == Version::V5 { v5 } else { v3 }, "{what} {version:?}");
}

fn event_of(events: &mut Connection, topic: &str, client_id: &str) -> Value {
    let began = Instant::now();
    loop {
        let left = SOON.saturating_sub(began.elapsed());
        let (of, event) = next_event(events, left).unwrap_or_else(|| panic!("no {topic} of {client_id}"));
        if of == topic && text(&event, "clientid") == client_id {
            return event;
        }
    }
}

fn authentication_properties(data: &[u8]) -> Vec<u8> {
    let method = scram::METHOD;
    let length = |size: usize| u16::try_from(size).unwrap().to_be_bytes();
    [&[0x15][..], &length(method.len()), method.as_bytes(), &[0x16], &length(data.len()), data].concat()
}

fn auth_packet(code: u8, data: &[u8]) -> Vec<u8> {
    let properties = authentication_properties(data);
    let body = [&[code, u8::try_from(properties.len()).unwrap()], &properties[..]].concat();
    rollcall_test_cluster::mqtt::packet(0xf0, &body)
}

/// The server's AUTH or CONNACK: its kind, its code and the data of the exchange.
fn exchanged(connection: &mut Connection) -> (u8, u8, String) {
    let Arrival::Packet(packet) = connection.next(SOON) else { panic!("no packet") };
    let code = packet.body[usize::from(packet.kind() == kind::CONNACK)];
    let at = packet.body.windows(2).position(|pair| pair == b"r=" || pair == b"v=");
    let end = |at: usize| at + usize::from(u16::from_be_bytes([packet.body[at - 2], packet.body[at - 1]]));
    let data = at.map(|at| String::from_utf8(packet.body[at..end(at)].to_vec()).unwrap()).unwrap_or_default();
    (packet.kind(), code, data)
}

/// CONNECT with SCRAM-SHA-256; the code of CONNACK, and the connection.
fn prove(world: &World, client_id: &str, username: &str, password: &str) -> (u8, Connection) {
    let mut connection = Connection::open(world.cluster.nodes[0].addresses.mqtt, Version::V5).unwrap();
    let properties = authentication_properties(&scram::first(username));
    let mut body = b"\x00\x04MQTT\x05\x02\x01\x2c".to_vec();
    body.push(u8::try_from(properties.len()).unwrap());
    body.extend(properties);

    body.extend(u16::try_from(client_id.len()).unwrap().to_be_bytes());
    body.extend(client_id.bytes());
    connection.send(&rollcall_test_cluster::mqtt::packet(0x10, &body)).unwrap();

    let (kind, code, challenge) = exchanged(&mut connection);
    assert_eq!((kind, code), (15, 0x18), "{challenge}");

    connection.send(&auth_packet(0x18, &scram::last(username, password, &challenge).unwrap())).unwrap();
    let (kind, code, data) = exchanged(&mut connection);
    assert_eq!(kind, kind::CONNACK);
    assert_eq!(data.starts_with("v="), code == 0, "the server proves itself as well");

    (code, connection)
}

#[test]
fn every_authenticator_accepts_valid_and_rejects_invalid_credentials() {
    let world = world();
    let in_an_hour = now_s() + 3600;
    let claims = |aud: &str, exp: u64| json!({"sub": "device-7", "aud": aud, "exp": exp});
    let good = secret_token(&claims("rollcall", in_an_hour));
    let expired = secret_token(&claims("rollcall", now_s() - 5));
    let for_others = secret_token(&claims("others", in_an_hour));

    let forged = hs256(b"another secret that is long enough, too", None, &claims("rollcall", in_an_hour));

    let of_set = world.token(&json!({"sub": "device-7", "exp": in_an_hour}));
    let expired_of_set = world.token(&json!({"sub": "device-7", "exp": now_s() - 5}));
    let table = [
        ("user, right", (Some(USER.0), Some(USER.1)), WELCOME),
        ("user, wrong", (Some(USER.0), Some("wrong")), BAD_CREDENTIALS),
        ("nobody", (Some("stranger"), Some("p")), BAD_CREDENTIALS),
        ("jwt, right", (Some("x"), Some(good.as_str())), WELCOME),
        ("jwt, expired", (Some("x"), Some(expired.as_str())), BAD_CREDENTIALS),
        ("jwt, wrong claim", (Some("x"), Some(for_others.as_str())), BAD_CREDENTIALS),
        ("jwt, forged", (Some("x"), Some(forged.as_str())), BAD_CREDENTIALS),
        ("jwks, right", (Some("x"), Some(of_set.as_str())), WELCOME),
        ("jwks, expired", (Some("x"), Some(expired_of_set.as_str())), BAD_CREDENTIALS),
        ("http, right", (Some("web-good"), Some("p")), WELCOME),
        ("http, wrong", (Some("web-good"), Some("q")), BAD_CREDENTIALS),
        ("http, denied", (Some("web-bad"), Some("p")), BAD_CREDENTIALS),
        ("http, down", (Some("web-down"), Some("p")), UNAVAILABLE),
        ("http, too slow", (Some("web-slow"), Some("p")), UNAVAILABLE),
        ("http, nonsense", (Some("web-nonsense"), Some("p")), UNAVAILABLE),
        ("http, broken off", (Some("web-cut"), Some("p")), UNAVAILABLE),
        ("absent", (None, None), BAD_CREDENTIALS),
    ];

    for version in VERSIONS {
        for (place, (what, pair, code)) in table.into_iter().enumerate() {
            assert_code(world.connect(version, &format!("row-{place}"), pair), code, version, what);
        }
    }

    // Whose session it is, the token says and not CONNECT; an account of another authenticator cannot take it.
    let held = world.connect(Version::V5, "held", (Some("x"), Some(&good))).unwrap();
    for version in VERSIONS {
        let user = world.connect(version, "held", (Some(USER.0), Some(USER.1)));
        assert_code(user, NOT_AUTHORIZED, version, "a session of a token's account");
    }
    assert_code(world.connect(Version::V5, "held", (Some("y"), Some(&of_set))), WELCOME, Version::V5, "its own");

    drop(held);

    assert_eq!(prove(&world, "scram", "stranger", "p").0, 0x87);
    assert_eq!(prove(&world, "scram", USER.0, "wrong").0, 0x87);
    let (code, mut connection) = prove(&world, "scram", USER.0, USER.1);
    assert_eq!(code, 0);
    // Again on the open connection, first rightly, then not.
    for (password, ends) in [(USER.1, false), ("wrong", true)] {
        connection.send(&auth_packet(0x19, &scram::first(USER.0))).unwrap();
        let (_, _, challenge) = exchanged(&mut connection);
        connection.send(&auth_packet(0x18, &scram::last(USER.0, password, &challenge).unwrap())).unwrap();

        match ends {
            false => assert_eq!(exchanged(&mut connection).1, 0),
            true => assert_closed(&mut connection, 0x87, SOON),
        }
    }
}

#[test]
fn a_device_is_authenticated_only_while_its_certificate_is_valid() {
    let world = world();
    let mut events = watcher(&world.cluster, 0, "events", "$events/#", 1);
    let registered = world.call("POST", "certificate-authorities", &json!({"certificate": world.works.pem()}));
    let by_hand = identity(&world.works, "device-1");
    let stranger = identity(&authority("stranger"), "device-2");

    let given = json!({"certificate": by_hand.certificate, "client_id": "device-1"});
    let one = world.call("POST", "certificates", &given);
    assert_eq!(one["authority"], registered["id"]);

    let path = format!("certificates/{}", one["id"].as_str().unwrap());
    for version in VERSIONS {
        let as_device = |client_id: &str| world.connect_tls(version, client_id, Some(&by_hand), (None, None));
        assert_code(as_device("device-1"), WELCOME, version, "x509, right");
        assert_code(as_device("device-9"), BAD_CREDENTIALS, version, "x509, another client id");

        let user = world.connect_tls(version, "user", None, (Some(USER.0), Some(USER.1)));
        assert_code(user, WELCOME, version, "x509, absent");
        assert_code(
            world.connect_tls(version, "nobody", None, (None, None)),
            BAD_CREDENTIALS,
            version,
            "nothing at all",
        );

        let unknown = world.connect_tls(version, "device-2", Some(&stranger), (None, None));
        assert!(matches!(unknown, Err(Refused::NoConnack(_))), "no authority of this node signed it");

        let over = identity_until(&world.works, "device-4", SystemTime::now() - Duration::from_secs(5));
        let over = world.connect_tls(version, "device-4", Some(&over), (None, None));
        assert!(matches!(over, Err(Refused::NoConnack(_))), "x509, expired");

        let first_seen = identity(&world.works, "device-3");
        let just_in_time = || world.connect_tls(version, "device-3", Some(&first_seen), (None, None));
        assert_code(just_in_time(), BAD_CREDENTIALS, version, "x509, waiting");

        let event = event_of(&mut events, "$events/certificate_registered", "device-3");
        assert_eq!((text(&event, "common_name"), text(&event, "state")), ("device-3", "PENDING_ACTIVATION"));
        assert_eq!(
            event_of(&mut events, "$events/certificate_rejected", "device-3")["certificate"],
            event["certificate"]
        );

        let state = |state: &str| {
            world.call("PUT", &format!("certificates/{}", text(&event, "certificate")), &json!({ "state": state }))
        };
        assert_eq!(state("ACTIVE")["source"], "JITP");

        let mut connected = just_in_time().unwrap();
        connected.ping().unwrap();
        state("REVOKED");
        assert_closed(&mut connected, 0x87, SOON);
        assert_code(just_in_time(), BAD_CREDENTIALS, version, "x509, revoked");
    }

    let mut connected = world.connect_tls(Version::V5, "device-1", Some(&by_hand), (None, None)).unwrap();
    let authority = format!("certificate-authorities/{}", registered["id"].as_str().unwrap());
    world.call("PUT", &authority, &json!({"state": "INACTIVE"}));
    assert_closed(&mut connected, 0x87, SOON);

    world.call("PUT", &authority, &json!({"state": "ACTIVE"}));
    assert_code(world.connect_quic("device-1", None), BAD_CREDENTIALS, Version::V5, "QUIC without a certificate");

    let mut over_quic = world.connect_quic("device-1", Some(&by_hand)).unwrap();
    world.call("PUT", &path, &json!({"state": "INACTIVE"}));
    assert_closed(&mut over_quic, 0x87, SOON);

    let inactive = world.connect_tls(Version::V5, "device-1", Some(&by_hand), (None, None));
    assert_code(inactive, BAD_CREDENTIALS, Version::V5, "x509, inactive");
}

/// The same certificate with the other signature that is as valid: (r, n - s) in place of (r, s).
fn signed_otherwise(pem: &str) -> String {
    let order = "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551";
    let order: Vec<u8> = (0..32).map(|at| u8::from_str_radix(&order[2 * at..2 * at + 2], 16).unwrap()).collect();
    let body: String = pem.lines().filter(|line| !line.starts_with("-----")).collect();
    let der = STANDARD.decode(body).unwrap();

    // A sequence of what is signed, the algorithm, and a bit string with two integers.
    let length = |at: usize| match der[at + 1] {
        0x82 => (at + 4, usize::from(u16::from_be_bytes([der[at + 2], der[at + 3]]))),
        0x81 => (at + 3, usize::from(der[at + 2])),
        short => (at + 2, usize::from(short)),
    };
    let behind = |at: usize| length(at).0 + length(at).1;
    let signed = &der[length(0).0..behind(behind(length(0).0))];

    let bits = behind(behind(length(0).0));
    let first = length(length(bits).0 + 1).0;
    let r = &der[first..behind(first)];
    let s = &der[length(behind(first)).0..];
    let s: Vec<u8> = [vec![0; 33 - s.len()], s.to_vec()].concat();

    let mut other = [0; 32];
    let mut borrowed = 0;
    for at in (0..32).rev() {
        let difference = i16::from(order[at]) - i16::from(s[at + 1]) - borrowed;
        other[at] = u8::try_from(difference.rem_euclid(256)).unwrap();
        borrowed = i16::from(difference < 0);
    }

    let other = &other[other.iter().position(|byte| *byte > 0).unwrap()..];
    let wrapped = |tag: u8, body: &[u8]| {
        let length = u16::try_from(body.len()).unwrap().to_be_bytes();
        let length = if body.len() < 128 { vec![length[1]] } else { vec![0x82, length[0], length[1]] };
        [&[tag][..], &length, body].concat()
    };

    let sign = if other[0] >= 0x80 { &[0][..] } else { &[] };
    let pair = wrapped(0x30, &[r, &wrapped(0x02, &[sign, other].concat())].concat());
    let der = wrapped(0x30, &[signed, &wrapped(0x03, &[&[0][..], &pair].concat())].concat());
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
}

#[test]
fn a_certificate_stays_revoked_after_deletion_or_reencoding() {
    let world = world();
    world.call("POST", "certificate-authorities", &json!({"certificate": world.works.pem()}));

    let device = identity(&world.works, "device-1");
    let other = Identity { certificate: signed_otherwise(&device.certificate), ..device.clone() };
    let one = world.call("POST", "certificates", &json!({"certificate": device.certificate}));
    let path = format!("certificates/{}", one["id"].as_str().unwrap());
    let connect = |device: &Identity| world.connect_tls(Version::V5, "device-1", Some(device), (None, None));
    assert_code(connect(&device), WELCOME, Version::V5, "registered");

    world.call("PUT", &path, &json!({"state": "REVOKED"}));
    assert_eq!(world.refused("DELETE", &path), (409, "certificate_revoked".to_owned()));

    for identity in [&device, &other] {
        assert_code(connect(identity), BAD_CREDENTIALS, Version::V5, "revoked");
    }

    let listed = world.call("GET", "certificates", &Value::Null);
    assert_eq!(listed["certificates"].as_array().unwrap().len(), 1, "{listed}");

    // Of another device it is registered as ever.
    assert_code(connect(&identity(&world.works, "device-2")), BAD_CREDENTIALS, Version::V5, "waits");

    let listed = world.call("GET", "certificates", &Value::Null);
    assert_eq!(listed["certificates"].as_array().unwrap().len(), 2, "{listed}");
}

#[test]
fn a_revoked_certificate_is_rejected_even_if_registration_is_optional() {
    let world = world::world_accepting("any");
    world.call("POST", "certificate-authorities", &json!({"certificate": world.works.pem()}));

    let device = identity(&world.works, "device-1");
    let other = Identity { certificate: signed_otherwise(&device.certificate), ..device.clone() };
    let connect = |device: &Identity| world.connect_tls(Version::V5, "device-1", Some(device), (None, None));
    let mut connected = rollcall_test_cluster::deadline::until("the listener trusts the CA", SOON, || {
        connect(&device).map_err(|why| format!("{why:?}"))
    });

    let mut reencoded = world.connect_tls(Version::V5, "reencoded", Some(&other), (None, None)).unwrap();
    let one = world.call("POST", "certificates", &json!({"certificate": device.certificate}));
    world.call("PUT", &format!("certificates/{}", text(&one, "id")), &json!({"state": "REVOKED"}));
    assert_closed(&mut connected, 0x87, SOON);
    assert_closed(&mut reencoded, 0x87, SOON);

    for identity in [&device, &other] {
        assert_code(connect(identity), BAD_CREDENTIALS, Version::V5, "revoked");
    }
}

#[test]
fn a_connection_closes_when_its_certificate_expires() {
    let world = world();
    world.call("POST", "certificate-authorities", &json!({"certificate": world.works.pem()}));

    let mut events = watcher(&world.cluster, 0, "events", "$events/client_disconnected", 1);
    for (version, client_id) in VERSIONS.into_iter().zip(["ending-v31", "ending-v311", "ending-v5"]) {
        let device = identity_until(&world.works, client_id, SystemTime::now() + Duration::from_secs(4));
        world.call("POST", "certificates", &json!({"certificate": device.certificate}));

        let mut connection = world.connect_tls(version, client_id, Some(&device), (None, None)).unwrap();
        connection.ping().unwrap();
        assert_closed(&mut connection, 0x87, SOON);

        let event = event_of(&mut events, "$events/client_disconnected", client_id);
        assert_eq!(text(&event, "reason"), "authentication_expired");
    }
}

#[test]
fn scram_accepts_both_passwords_until_the_overlap_ends() {
    let world = world();
    world.call("PUT", "users/meter", &json!({"password": "the old password"}));
    world.call("PUT", "users/meter", &json!({"password": "the new password", "overlap_s": 600}));

    let (old_code, mut old) = prove(&world, "old", "meter", "the old password");
    let (new_code, mut new) = prove(&world, "new", "meter", "the new password");
    assert_eq!((old_code, new_code), (0, 0));

    world.call("DELETE", "users/meter/previous-password", &Value::Null);
    assert_closed(&mut old, NOT_AUTHORIZED.0, SOON);
    assert_eq!(prove(&world, "old", "meter", "the old password").0, NOT_AUTHORIZED.0);
    new.ping().unwrap();
}

#[test]
fn the_http_service_receives_the_user_properties() {
    let world = world();

    // CONNECT with a user name, a password, and one user property.
    let connect = |region: &str| {
        let text = |text: &str| [&u16::try_from(text.len()).unwrap().to_be_bytes()[..], text.as_bytes()].concat();
        let property = [&[0x26][..], &text("region"), &text(region)].concat();
        let length = [u8::try_from(property.len()).unwrap()];
        let head = b"\x00\x04MQTT\x05\xc2\x01\x2c";
        let body = [&head[..], &length, &property, &text("c"), &text("web-region"), &text("p")].concat();
        let mut connection = Connection::open(world.cluster.nodes[0].addresses.mqtt, Version::V5).unwrap();
        connection.send(&rollcall_test_cluster::mqtt::packet(0x10, &body)).unwrap();

        match connection.next(SOON) {
            Arrival::Packet(packet) if packet.kind() == kind::CONNACK => packet.body[1],
            other => panic!("no CONNACK but {other:?}"),
        }
    };
    assert_eq!((connect("eu"), connect("us")), (0, BAD_CREDENTIALS.0));
}

#[test]
fn a_certificate_authenticates_https_queries_and_publishes_until_revoked() {
    let world = world();
    world.call("POST", "certificate-authorities", &json!({"certificate": world.works.pem()}));

    let device = identity(&world.works, "device-1");
    let given = json!({"certificate": device.certificate, "client_id": "device-1"});
    let registered = world.call("POST", "certificates", &given);
    let status = "/client-id/device-1/status";

    let answered = (200, String::new());
    let refused = (401, "unauthorized".to_owned());
    assert_eq!(world.ask_tls(status, Some(&device)), answered);
    assert_eq!(world.ask_tls("/topics/up?qos=1", Some(&device)), answered, "as the client of its common name");
    assert_eq!(world.ask_tls(&format!("{status}?client_id=device-9"), Some(&device)), refused, "not its own");
    assert_eq!(world.ask_tls(status, None), refused);

    let unknown = identity(&world.works, "device-2");
    assert_eq!(world.ask_tls(status, Some(&unknown)), refused, "it waits to be activated");

    let path = format!("certificates/{}", registered["id"].as_str().unwrap());
    world.call("PUT", &path, &json!({"state": "REVOKED"}));
    assert_eq!(world.ask_tls(status, Some(&device)), refused);

    let query = |trusted: &str| http::request_tls(world.https, (trusted, Some(&device)), "POST", status, &[]);
    let problem = query(&world.server_authority.pem()).unwrap().text();
    assert!(problem.contains("revoked") && !problem.contains("password"), "{problem}");

    drop(std::net::TcpStream::connect(world.https).unwrap());
    assert!(query(&world.works.pem()).is_err());
    let listed = deadline::until("the failed handshake is listed", SOON, || {
        let listed = world.call("GET", "refusals", &Value::Null).to_string();
        if listed.contains("TLS alert") { Ok(listed) } else { Err(listed) }
    });
    assert_eq!(listed.matches("listeners.https").count(), 1, "a health check is listed: {listed}");
}

#[test]
fn a_token_carries_access_rules_and_its_expiry_closes_the_connection() {
    let world = world();
    let mut events = watcher(&world.cluster, 0, "events", "$events/#", 1);
    for (version, client_id) in VERSIONS.into_iter().zip(["expiring-v31", "expiring-v311", "expiring-v5"]) {
        let acl = json!([
            {"permission": "allow", "action": "publish", "topic": "up/${clientid}"},
            {"permission": "deny", "action": "all", "topic": "#"},
        ]);
        let claims = json!({"sub": "device-7", "aud": "rollcall", "exp": now_s() + 3, "acl": acl});
        let token = secret_token(&claims);

        // MQTT 3 has no password without a user name.
        let username = (version != Version::V5).then_some("");
        let mut connection = world.connect(version, client_id, (username, Some(&token))).unwrap();
        if version == Version::V5 {
            let published =
                |topic: &str, connection: &mut Connection| connection.publish_acknowledged(topic, b"p", false);
            assert!(published(&format!("up/{client_id}"), &mut connection).unwrap() < 0x80);
            assert_eq!(published("up/other", &mut connection).unwrap(), 0x87);
        }
        assert_closed(&mut connection, 0x87, SOON);

        let event = event_of(&mut events, "$events/client_disconnected", client_id);
        assert_eq!((text(&event, "reason"), text(&event, "username")), ("authentication_expired", "device-7"));
        assert_code(world.connect(version, client_id, (Some("x"), Some(&token))), BAD_CREDENTIALS, version, "over");
    }
}
