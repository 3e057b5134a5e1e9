//! Guessing a password that is in use is slow on every port, and does not lock out those who have logged in.

use super::{postgres_logins::one_node, refused};
use crate::common::{account_connect, call};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::event_stream::EventStream;
use rollcall_test_cluster::mqtt::{Refused, Version};
use rollcall_test_cluster::{Cluster, Options, http};
use serde_json::json;

const PASSWORD: &str = "the password in use";
const TOO_MANY_FAILURES: u8 = 0x97;

#[test]
fn an_address_over_the_limit_does_not_get_in_with_the_right_guess() {
    let variables = &[("ROLLCALL_LIMITS__AUTH_FAILURES_PER_MINUTE", "2")];
    let cluster = Cluster::start(Options { variables, ..one_node(String::new()) });
    let addresses = &cluster.nodes[0].addresses;
    assert_eq!(call(&cluster, (0, ADMIN), "PUT", "users/meter", &json!({"password": PASSWORD})).status, 201);

    let connect = |client_id: &str, password: &str| account_connect(("meter", password), Version::V5, client_id);
    let over_http = |password: &str| {
        let authorization = http::basic("meter", password);
        let get = |to, target| http::request(to, "GET", target, &[("Authorization", &authorization)]).unwrap().status;
        [get(addresses.http, "/client-id/device/status"), get(addresses.admin, "/api/v1/whoami")]
    };

    // A neighbour with an outdated password locks nobody out.
    for _ in 0..5 {
        refused(&cluster, 0, &connect("neighbour", "outdated"));
    }
    cluster.connect_as(0, &connect("device", PASSWORD)).disconnect().unwrap();
    let mut stream =
        EventStream::open_as(addresses.http, &http::basic("meter", PASSWORD), "?client_id=device", None).unwrap();

    for guess in 0..20 {
        refused(&cluster, 0, &connect("guesser", &format!("guess {guess}")));
    }
    for password in ["another guess", PASSWORD] {
        assert_eq!(refused(&cluster, 0, &connect("guesser", password)), Refused::Code(TOO_MANY_FAILURES));
        assert_eq!(over_http(password), [429, 429]);
    }

    // This change makes the stream authenticate again.
    assert_eq!(call(&cluster, (0, ADMIN), "PUT", "users/nobody", &json!({"password": PASSWORD})).status, 200);
    let _device = cluster.connect_as(0, &connect("device", PASSWORD));
    assert!(std::iter::from_fn(|| stream.next_event()).any(|event| event.kind.ends_with("_connected")));
}
