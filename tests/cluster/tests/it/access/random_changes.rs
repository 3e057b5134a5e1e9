//! Seeded random changes of identities, passwords and policies, some of them concurrent, under connected devices.
//!
//! A change does what its plan showed, and one without consent cuts off no device. `ROLLCALL_TEST_SEED` sets
//! another seed.

use super::confinement::use_default_policy;
use super::postgres_logins::one_node;
use crate::common::{account_connect, parsed, size};
use crate::inboxes::devices::WITHIN;
use crate::random::Random;
use crate::rules::{api, put_rule};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::{Connection, Refused, Version};
use rollcall_test_cluster::{Cluster, deadline, http};
use serde_json::{Value, json};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// Client ids and their users. A finding quotes all five.
const DEVICES: [(&str, &str); 5] = [("d0", "shared"), ("d1", "shared"), ("d2", "u2"), ("d3", "u3"), ("d4", "u4")];
const PASSWORD: &str = "a-long-secret";
/// A run continues until it has had every kind of outcome.
const ROUNDS: RangeInclusive<usize> = 50..=500;
const OUTCOME_KINDS: usize = 6;
/// The effects that a comparison of the identities shows.
const EFFECTS: [&str; 5] = ["devices_created", "devices_updated", "devices_disabled", "labels_removed", "fleet_left"];

type Counts = BTreeMap<&'static str, u64>;

#[derive(Debug)]
struct Change {
    method: &'static str,
    path: String,
    body: String,
}

#[derive(PartialEq, Debug)]
struct State {
    identities: BTreeMap<String, Value>,
    policies: Value,
}

fn random_identity(random: &mut Random, user: &'static str) -> Value {
    let label = |name, value| json!({"name": name, "value": value});
    let mut labels =
        vec![label("site", random.pick(&["oslo", "oslo", "rome"])), label("model", random.pick(&["a", "b"]))];
    labels.remove(random.below(2));

    json!({
        "properties": labels, "merge_properties": random.below(3) > 0, "keyless": random.below(6) > 0,
        "username": random.pick(&[user, user, user, "", "", "stranger"]),
    })
}

fn random_change(random: &mut Random) -> Change {
    let first = random.below(DEVICES.len());
    let devices = &DEVICES[first..=first + random.below(DEVICES.len() - first)];
    let (id, user) = devices[0];

    let (method, path, body) = match random.below(4) {
        0 => ("PUT", format!("device-identities/{id}"), random_identity(random, user).to_string()),
        1 => {
            let lines = devices.iter().map(|(id, user)| {
                let mut identity = random_identity(random, user);
                identity["client_id"] = json!(id);
                identity["enabled"] = json!(random.below(8) > 0);
                identity.to_string() + "\n"
            });
            ("POST", "device-identities".to_owned(), lines.collect())
        }
        2 => {
            let password = random.pick(&[PASSWORD, PASSWORD, PASSWORD, "an-outdated-secret"]);
            let rows =
                devices.iter().map(|(id, user)| format!("{id},{user},{password},{}\n", random.pick(&["oslo", "rome"])));
            (
                "POST",
                "device-sheets".to_owned(),
                "Client ID,User name,Password,property.site\n".to_owned() + &rows.collect::<String>(),
            )
        }
        _ => {
            let topics = random.pick(&["#", "data/#", "data/#", "typo/#"]);
            let policy =
                json!({"effect": "allow", "username": user, "actions": ["connect", "pub"], "resources": [topics]});
            ("PUT", format!("policies/{user}"), policy.to_string())
        }
    };

    Change { method, path, body }
}

impl Change {
    fn send(&self, cluster: &Cluster, path: &str) -> http::Response {
        let authorization = http::basic(ADMIN.0, ADMIN.1);
        let headers = [("Authorization", authorization.as_str())];
        let target = format!("/api/v1/{path}");

        deadline::until("the node responds to a change", WITHIN, || {
            let response =
                http::send_json(cluster.nodes[0].addresses.admin, self.method, &target, &headers, &self.body)?;
            if response.status == 503 { Err(response.text()) } else { Ok(response) }
        })
    }

    fn plan(&self, cluster: &Cluster) -> Value {
        match self.path.as_str() {
            "device-sheets" => parsed(&self.send(cluster, "device-sheets/check"))["plan"].clone(),
            path => parsed(&self.send(cluster, &format!("dry-run/{path}"))),
        }
    }

    /// Returns false if the change is rejected for lack of consent.
    fn apply(&self, cluster: &Cluster, plan: Option<&Value>) -> bool {
        let query = plan.map(|plan| format!("?confirm={}", plan["confirm"].as_str().unwrap())).unwrap_or_default();
        let response = self.send(cluster, &format!("{}{query}", self.path));

        let code = if plan.is_some() { "plan_changed" } else { "consent_required" };
        assert!(response.status < 300 || response.text().contains(code), "{self:?}: {}", response.text());
        response.status < 300
    }
}

fn findings(plan: &Value) -> impl Iterator<Item = &Value> {
    plan["findings"].as_array().unwrap().iter()
}

fn harm(plan: &Value) -> String {
    findings(plan).filter(|one| one["needs_consent"] == true).map(|one| one["message"].as_str().unwrap()).collect()
}

fn planned(plans: &[&Value]) -> Counts {
    let all = || plans.iter().flat_map(|plan| findings(plan));
    let count = |code| all().filter(|one| one["code"] == code).map(|one| one["count"].as_u64().unwrap()).sum();
    EFFECTS.map(|code| (code, count(code))).into()
}

impl State {
    fn read(cluster: &Cluster) -> State {
        // Only an export shows the keys.
        let lines = api(cluster, 0, "GET", "device-keys", &Value::Null).text();
        let identities = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());

        State {
            identities: identities.map(|one| (one["client_id"].as_str().unwrap().to_owned(), one)).collect(),
            policies: parsed(&api(cluster, 0, "GET", "policies", &Value::Null)),
        }
    }

    fn effects_since(&self, before: &State) -> Counts {
        let label = |identity: &Value, name: &str| {
            identity["properties"].as_array()?.iter().find(|one| one["name"] == name).map(|one| one["value"].clone())
        };
        let is_member = |identity| label(identity, "site") == Some(json!("oslo"));

        let mut counts = planned(&[]);
        for (id, new) in &self.identities {
            let old = before.identities.get(id).unwrap_or(&Value::Null);
            let effects = [
                old.is_null(),
                !old.is_null() && old != new,
                old["enabled"] != false && new["enabled"] == false,
                ["site", "model"].iter().any(|name| label(old, name).is_some() && label(new, name).is_none()),
                is_member(old) && !is_member(new),
            ];

            for (code, has_happened) in EFFECTS.into_iter().zip(effects) {
                *counts.get_mut(code).unwrap() += u64::from(has_happened);
            }
        }

        counts
    }
}

/// Returns a new connection of the device, if it may still connect and publish.
fn reconnect(cluster: &Cluster, (id, user): (&str, &str)) -> Option<Connection> {
    let connect = account_connect((user, PASSWORD), Version::V5, id);
    let mut connection = deadline::until("the login is decided", WITHIN, || {
        match Connection::connect(cluster.nodes[0].addresses.mqtt, &connect) {
            Ok((connection, _)) => Ok(Some(connection)),
            Err(Refused::Code(0x85..=0x87 | 0x8a)) => Ok(None),
            Err(other) => Err(format!("{other:?}")),
        }
    })?;

    (connection.publish_acknowledged(&format!("data/{id}"), b"", false).unwrap() < 0x80).then_some(connection)
}

fn repair(cluster: &Cluster, (id, user): (&str, &str)) {
    for path in [format!("device-identities/{id}"), format!("policies/{user}?confirm=all")] {
        assert!(matches!(api(cluster, 0, "DELETE", &path, &Value::Null).status, 204 | 404), "{path}");
    }

    put_rule(cluster, &format!("users/{user}"), &json!({"password": PASSWORD, "role": "client"}));
}

#[track_caller]
fn assert_within(actual: &Counts, limit: &Counts) {
    assert!(actual.iter().all(|(code, count)| *count <= limit[code]), "{actual:?} exceeds {limit:?}");
}

/// Makes one or two changes. Returns the harm to which it has consented, and the kind of its outcome.
fn round(cluster: &Cluster, random: &mut Random) -> (String, &'static str) {
    let changes = [random_change(random), random_change(random)];
    let plans = changes.each_ref().map(|change| change.plan(cluster));
    let before = State::read(cluster);

    let mode = random.below(5);
    println!("mode {mode}: {changes:?}\n{}", json!(plans));

    match mode {
        0 | 1 => {
            let plan = (mode == 1).then_some(&plans[0]);
            let is_applied = changes[0].apply(cluster, plan);
            assert_eq!(is_applied, plan.is_some() || harm(&plans[0]).is_empty());

            if !is_applied {
                assert_eq!(State::read(cluster), before);
                return (String::new(), "consent required");
            }

            assert_eq!(State::read(cluster).effects_since(&before), planned(&[&plans[0]]));
            (harm(&plans[0]), "as planned")
        }
        2 => {
            assert!(changes[1].apply(cluster, Some(&plans[1])));
            let between = State::read(cluster);

            if !changes[0].apply(cluster, Some(&plans[0])) {
                assert_eq!(State::read(cluster), between);
                return (harm(&plans[1]), "plan changed");
            }

            assert_within(&State::read(cluster).effects_since(&between), &planned(&[&plans[0]]));
            (harm(&plans[0]) + &harm(&plans[1]), "after another")
        }
        _ => {
            let confirmed = plans.each_ref().map(|plan| (mode == 3).then_some(plan));
            std::thread::scope(|scope| {
                for (change, plan) in changes.iter().zip(confirmed) {
                    scope.spawn(move || change.apply(cluster, plan));
                }
            });

            let confirmed: Vec<&Value> = confirmed.into_iter().flatten().collect();
            if mode == 3 {
                assert_within(&State::read(cluster).effects_since(&before), &planned(&confirmed));
            }

            (confirmed.into_iter().map(harm).collect(), "concurrent")
        }
    }
}

#[test]
fn a_change_does_what_its_plan_showed_and_no_harm_without_consent() {
    let cluster = Cluster::start(one_node(String::new()));
    use_default_policy(&cluster);
    put_rule(&cluster, "fleets/oslo", &json!({"properties": {"site": "oslo"}}));

    DEVICES.into_iter().for_each(|device| repair(&cluster, device));
    let mut connections = DEVICES.map(|device| reconnect(&cluster, device));

    let mut random = Random(size("ROLLCALL_TEST_SEED").unwrap_or(1) as u64);
    let mut outcomes = BTreeMap::<&str, usize>::new();
    for number in 0..*ROUNDS.end() {
        if number >= *ROUNDS.start() && outcomes.len() == OUTCOME_KINDS {
            break;
        }

        assert!(connections.iter().all(Option::is_some));
        let (accepted, outcome) = round(&cluster, &mut random);
        *outcomes.entry(outcome).or_default() += 1;

        connections = DEVICES.map(|device| reconnect(&cluster, device));
        let cut_off: Vec<_> =
            DEVICES.into_iter().zip(&connections).filter(|(_, it)| it.is_none()).map(|it| it.0).collect();
        for (id, user) in &cut_off {
            let is_named = [id, user].iter().any(|name| accepted.contains(&format!("{name:?}")));
            assert!(is_named, "{id} is cut off, but the consent covers only: {accepted}");

            repair(&cluster, (id, user));
            *outcomes.entry("cut off").or_default() += 1;
        }

        if !cut_off.is_empty() {
            connections = DEVICES.map(|device| reconnect(&cluster, device));
        }
    }

    assert_eq!(outcomes.len(), OUTCOME_KINDS, "some kind of outcome did not occur: {outcomes:?}");
}
