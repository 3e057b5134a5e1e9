//! Checks each role and scope against each operation. `permissions.txt` has the expected results.

use super::{VIEWER, add_token, change, cluster_with_default_policy};
use crate::common::parsed;
use rollcall_test_cluster::{
    Cluster,
    config::{ADMIN, OPERATOR, USER},
    deadline,
    http::{self, basic},
    mqtt::{Connection, Refused, Version, user_connect},
};
use serde_json::json;
use std::{collections::BTreeSet, net::SocketAddr, thread, time::Duration};

const TABLE: &str = include_str!("permissions.txt");
const NOT_AUTHORIZED: u8 = 0x87;
const BAD_CREDENTIALS: u8 = 0x86;
const SERVER_BUSY: u8 = 0x89;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

struct Row {
    expected: Vec<bool>,
    port: &'static str,
    method: &'static str,
    target: &'static str,
}

fn rows() -> Vec<Row> {
    let parse = |line: &'static str| {
        let (cells, operation) = line.split_once("  ").unwrap();
        let expected = cells.chars().filter(|cell| *cell != ' ').map(|cell| cell == 'x').collect();
        let [port, method, target] = operation.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        Row { expected, port, method, target }
    };

    TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect()
}

struct Caller {
    name: String,
    authorization: Option<String>,
    /// The user name and password of a CONNECT.
    login: Option<(String, String)>,
}

/// Returns the callers in the order of the table's columns.
fn callers(cluster: &Cluster) -> Vec<Caller> {
    change(cluster, "PUT", "fleets/a", &json!({"client_ids": ["a"]}));

    let stranger = Caller { name: "no credentials".to_owned(), authorization: None, login: None };
    let users = [USER, VIEWER, OPERATOR, ADMIN].map(|(name, password)| Caller {
        name: name.to_owned(),
        authorization: Some(basic(name, password)),
        login: Some((name.to_owned(), password.to_owned())),
    });

    let by_role = ["viewer", "operator", "admin"].map(|role| json!({"role": role}));
    let by_scope = ["status", "read", "call", "publish", "plan"].map(|one| json!({"role": "admin", "scopes": [one]}));
    let by_fleet = json!({"role": "operator", "fleets": ["a"]});
    let tokens = by_role.into_iter().chain(by_scope).chain([by_fleet]).enumerate().map(|(number, token)| {
        let authorization = add_token(cluster, &token);
        let login = (format!("token-{number}"), authorization.replace("Bearer ", ""));
        Caller { name: format!("token {token}"), authorization: Some(authorization), login: Some(login) }
    });

    [stranger].into_iter().chain(users).chain(tokens).collect()
}

impl Caller {
    fn is_allowed_over_http(&self, to: SocketAddr, Row { port, method, target, .. }: &Row) -> bool {
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        let path: Vec<_> = path.split('/').map(|part| if part.starts_with('{') { "a" } else { part }).collect();

        // The precondition stops an authorized management call before it changes or contacts anything.
        let precondition = (*port == "admin" && *method != "GET").then_some(("If-Match", "\"0\""));
        let authorization = self.authorization.as_deref().map(|value| ("Authorization", value));
        let headers: Vec<_> = authorization.into_iter().chain(precondition).collect();

        let response = http::request(to, method, &(path.join("/") + query), &headers).unwrap();
        assert!(response.status < 500 && response.status != 429, "{method} {target}: {}", response.text());
        assert!(!response.text().contains("no such path"), "{method} {target} is not a route");
        ![401, 403].contains(&response.status)
    }

    fn connect(&self, cluster: &Cluster, client_id: &str, will_topic: Option<&str>) -> Option<Connection> {
        let (username, password) = self.login.as_ref().map(|(name, password)| (&**name, &**password)).unzip();
        let mut connect = user_connect(Version::V5, client_id).account(username, password);
        if let Some(topic) = will_topic {
            connect = connect.will(topic, "1", 1, false);
        }

        // All callers log in at once, and a busy machine sheds some of their password checks.
        deadline::until(&self.name, LOGIN_TIMEOUT, || {
            match Connection::connect(cluster.nodes[0].addresses.mqtt, &connect) {
                Ok((connection, _)) => Ok(Some(connection)),
                Err(Refused::Code(NOT_AUTHORIZED | BAD_CREDENTIALS)) => Ok(None),
                Err(Refused::Code(SERVER_BUSY)) => Err("the server is busy".to_owned()),
                Err(other) => panic!("{}: {other:?}", self.name),
            }
        })
    }

    /// Returns the rows whose result differs from this caller's column.
    fn differences(&self, cluster: &Cluster, column: usize, rows: &[Row]) -> Vec<String> {
        let addresses = cluster.nodes[0].addresses;
        let can_connect = self.connect(cluster, &format!("probe-{column}"), None).is_some();

        let mut differences = Vec::new();
        for (number, row @ Row { expected, port, method, target }) in rows.iter().enumerate() {
            // Repeating a wrong password would reach the limit on failed logins.
            let client_id = format!("caller-{column}-{number}");
            let connect = |will_topic| can_connect.then(|| self.connect(cluster, &client_id, will_topic)).flatten();

            let is_allowed = match (*port, *method) {
                ("data", _) => self.is_allowed_over_http(addresses.http, row),
                ("admin", _) => self.is_allowed_over_http(addresses.admin, row),
                ("mqtt", "CONNECT") => can_connect,
                ("mqtt", "WILL") => connect(Some(target)).is_some_and(|client| client.disconnect().is_ok()),
                ("mqtt", "PUBLISH") => connect(None)
                    .is_some_and(|mut client| client.publish_acknowledged(target, b"1", false).unwrap() < 0x80),
                ("mqtt", "SUBSCRIBE") => connect(None).is_some_and(|mut client| client.subscribe_at(target, 0).is_ok()),
                _ => panic!("unknown operation {port} {method}"),
            };

            if is_allowed != expected[column] {
                let result = if is_allowed { "allowed" } else { "denied" };
                differences.push(format!("{port} {method} {target} is {result} for {}", self.name));
            }
        }

        differences
    }
}

/// Returns the operations in the OpenAPI documents of both ports, which are generated from their route tables.
fn routes(cluster: &Cluster) -> BTreeSet<String> {
    let addresses = cluster.nodes[0].addresses;

    let mut routes = BTreeSet::new();
    for (port, to, target) in [("data", addresses.http, ""), ("admin", addresses.admin, "/api/v1")] {
        let document = parsed(&http::request(to, "GET", &format!("{target}/openapi.json"), &[]).unwrap());
        for (path, operations) in document["paths"].as_object().unwrap() {
            let methods = operations.as_object().unwrap().keys();
            routes.extend(methods.map(|method| format!("{port} {} {path}", method.to_uppercase())));
        }
    }

    routes
}

#[test]
fn each_role_and_scope_allows_exactly_its_operations_on_every_port() {
    let cluster = cluster_with_default_policy();
    let callers = callers(&cluster);
    let rows = rows();
    assert!(rows.iter().all(|row| row.expected.len() == callers.len()));

    let mut without_row = routes(&cluster);
    assert!(without_row.len() > 150, "{without_row:?}");
    for Row { port, method, target, .. } in &rows {
        without_row.remove(&format!("{port} {method} {}", target.split('?').next().unwrap()));
    }
    assert!(without_row.is_empty(), "add these routes to permissions.txt: {without_row:#?}");

    let differences: Vec<String> = thread::scope(|scope| {
        let cluster = &cluster;
        let rows = &rows;
        let columns = callers.iter().enumerate();
        let checks: Vec<_> =
            columns.map(|(column, caller)| scope.spawn(move || caller.differences(cluster, column, rows))).collect();
        checks.into_iter().flat_map(|check| check.join().unwrap()).collect()
    });
    assert!(differences.is_empty(), "{differences:#?}");
}
