//! The status query: answers and refusals on every node. Methods and malformed ids are in the tests of the gateway.

use crate::common::ALL;
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::http::{basic, status_target};

fn the_answer_is_exactly_these_bytes_with_these_headers_on_every_node_by_both_methods(cluster: &Cluster) {
    let gone = cluster.connect(0, "VIN0000002");
    gone.disconnect().unwrap();

    let _online = cluster.connect(1, "VIN0000001");
    let authorization = basic(USER.0, USER.1);
    assert_eq!(authorization, "Basic dXNlcjA6c2VjcmV0MA==", "the line of the documentation");

    for place in ALL {
        for method in ["GET", "POST"] {
            let ask = |id: &str| {
                let headers = [("Authorization", authorization.as_str())];
                cluster.request(place, method, &format!("/client-id/{id}/status"), &headers).unwrap()
            };
            let online = ask("VIN0000001");
            assert_eq!((online.status, online.body.as_slice()), (200, &br#"{"online":true}"#[..]), "{online:?}");
            assert_eq!(online.header("content-type"), Some("application/json"));
            assert_eq!(online.header("cache-control"), Some("no-store"));
            assert_eq!(online.header("rollcall-node"), Some("n2"));
            let number =
                |name: &str| online.header(name).unwrap_or_else(|| panic!("{name}: {online:?}")).parse::<u64>();
            assert!(number("rollcall-partition").unwrap() < 3);
            assert!(number("rollcall-index").unwrap() > 0);
            assert!(number("rollcall-epoch").unwrap() > 0);

            let offline = ask("VIN0000002");
            assert_eq!((offline.status, offline.body.as_slice()), (200, &br#"{"online":false}"#[..]), "{offline:?}");
            assert!(offline.header("rollcall-epoch").is_some(), "of the last claim on record");
            assert_eq!(offline.header("rollcall-node"), None, "nobody owns it");

            let unknown = ask("VIN0000003");
            assert_eq!((unknown.status, unknown.body.as_slice()), (200, &br#"{"online":false}"#[..]), "{unknown:?}");
            assert_eq!(unknown.header("rollcall-epoch"), None, "no claim is on record");
            assert!(unknown.header("rollcall-index").is_some());
        }
    }
}

fn no_or_wrong_credentials_get_401_with_the_challenge(cluster: &Cluster) {
    let target = status_target("VIN0000001");
    let wrong = [
        None,
        Some(basic(USER.0, "wrong")),
        Some(basic("stranger", "secret0")),
        Some("Basic !!!".to_owned()),
        Some("Bearer dXNlcjA6c2VjcmV0MA==".to_owned()),
    ];

    for place in ALL {
        for authorization in &wrong {
            let headers: Vec<(&str, &str)> =
                authorization.iter().map(|value| ("Authorization", value.as_str())).collect();
            let response = cluster.request(place, "GET", &target, &headers).unwrap();
            assert_eq!(response.status, 401, "{authorization:?}: {response:?}");
            assert_eq!(response.header("www-authenticate"), Some("Basic realm=\"rollcall\", charset=\"UTF-8\""));
            assert_eq!(response.header("content-type"), Some("application/problem+json"));
        }
    }

    // The same user again: a wrong password must not have spoilt the right one.
    assert_eq!(cluster.status(0, "VIN0000001").unwrap().status, 200);
}

fn an_account_without_connect_permission_gets_403(cluster: &Cluster) {
    let authorization = Cluster::forbidden_authorization();
    for place in ALL {
        for target in [status_target("VIN0000001"), format!("{}?client_id=probe", status_target("VIN0000001"))] {
            let response = cluster.request(place, "GET", &target, &[("Authorization", &authorization)]).unwrap();
            assert_eq!(response.status, 403, "{response:?}");
            assert_eq!(response.header("content-type"), Some("application/problem+json"));
        }
    }
}

fn health_and_readiness_are_told_on_the_admin_listener(cluster: &Cluster) {
    for place in ALL {
        let admin = cluster.nodes[place].addresses.admin;
        for path in ["/healthz", "/readyz"] {
            let response = rollcall_test_cluster::http::request(admin, "GET", path, &[]).unwrap();
            assert_eq!(response.status, 200, "{path}: {response:?}");
        }

        let connections = rollcall_test_cluster::metrics::samples(admin, "rollcall_connections").unwrap();
        assert_eq!(connections.len(), 1, "{connections:?}");
    }
}

#[test]
fn every_node_answers_the_status_query_as_documented() {
    let cluster = Cluster::beside_others();
    the_answer_is_exactly_these_bytes_with_these_headers_on_every_node_by_both_methods(&cluster);
    health_and_readiness_are_told_on_the_admin_listener(&cluster);
    an_account_without_connect_permission_gets_403(&cluster);
    no_or_wrong_credentials_get_401_with_the_challenge(&cluster);
}
