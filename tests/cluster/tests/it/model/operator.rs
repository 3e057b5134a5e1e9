//! What an operator does to the cluster and reads from it. A step that does not finish in time panics.

use super::history::{Counters, Event};
use super::plan::{CLIENTS, QUEUE_LIMIT, QueueFull, name};
use super::session::matches;
use super::shared::{Shared, TENANT, tenant_password};
use crate::common::{cli, json_of, outcome, size};
use rollcall_test_cluster::config::{ADMIN, OPERATOR, USER};
use rollcall_test_cluster::deadline::until;
use rollcall_test_cluster::http::{self, basic};
use rollcall_test_cluster::{Cluster, Options, metrics};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// For any one step, on a loaded machine.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const POLICY: &str = "policies/denied-topic";

pub(super) fn start_cluster(queue_full: QueueFull) -> Cluster {
    Cluster::start(Options {
        nodes: size("ROLLCALL_NODES").unwrap_or(3),
        limits: &[
            ("client_queue_messages", QUEUE_LIMIT),
            ("client_inflight", 64),
            ("client_takeovers_per_minute", 0),
            ("auth_failures_per_minute", 0),
        ],
        variables: match queue_full {
            QueueFull::DropNewest => &[("ROLLCALL_LIMITS__QUEUE_FULL", "drop_newest")],
            QueueFull::DropOldest => &[("ROLLCALL_LIMITS__QUEUE_FULL", "drop_oldest")],
            QueueFull::Reject => &[("ROLLCALL_LIMITS__QUEUE_FULL", "reject")],
        },
        ..Options::beside_others()
    })
}

pub(super) struct Operator<'a> {
    cluster: &'a mut Cluster,
    shared: &'a Shared,
    /// Indexes of the nodes that have not left.
    members: Vec<usize>,
    denied: Option<&'static str>,
    /// The groups that each member led when it was last observed.
    leaders: Vec<BTreeSet<String>>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, shared: &'a Shared) -> Self {
        let members = (0..cluster.nodes.len()).collect();
        let mut operator = Operator { cluster, shared, members, denied: None, leaders: Vec::new() };
        operator.leaders = operator.leaders().unwrap_or_default();
        operator.announce_members();
        operator.create_user(0);
        operator
    }

    pub(super) fn recreate_user(&self) {
        self.shared.history.record(Event::DeletingUser);
        self.change("DELETE", &format!("users/{TENANT}?confirm=records_discarded"), &Value::Null);
        self.create_user(self.shared.user.load(SeqCst) + 1);
    }

    fn create_user(&self, user: u32) {
        self.change("PUT", &format!("users/{TENANT}"), &json!({"role": "client", "password": tenant_password(user)}));
        self.shared.user.store(user, SeqCst);
    }

    pub(super) fn deny(&mut self, topic: &'static str) {
        self.shared.history.record(Event::Denying(topic));
        self.change("PUT", POLICY, &json!({"effect": "deny", "actions": ["sub"], "resources": [topic]}));
        self.change("PUT", &format!("{POLICY}/place"), &json!({"place": 0}));
        self.denied = Some(topic);
    }

    /// Waits until the denied subscriptions are suspended, removes the policy, and waits until they deliver again.
    pub(super) fn lift_denial(&mut self) {
        let Some(topic) = self.denied.take() else { return };
        self.await_decision(topic, false);
        until(&format!("subscriptions to {topic} are suspended"), STEP_TIMEOUT, || {
            let listed = self.call(self.members[0], "GET", "topics?prefix=data", &Value::Null)?;
            let mut filters =
                listed["topics"].as_array().into_iter().flatten().filter_map(|one| one["filter"].as_str());
            let is_gone = listed["unanswered"] == json!([]) && !filters.any(|filter| matches(filter, topic));
            if is_gone { Ok(()) } else { Err(listed.to_string()) }
        });

        self.change("DELETE", POLICY, &Value::Null);
        self.await_decision(topic, true);
        (0..CLIENTS.len()).for_each(|client| self.await_resumed(&name(client)));
    }

    fn await_resumed(&self, client: &str) {
        let path = format!("clients/{client}/subscriptions");

        // Routes propagate in order, and a new subscription is confirmed once all nodes know its route.
        let barrier = format!("{path}/barrier-{client}");
        until(&format!("the subscriptions of {client} resume"), STEP_TIMEOUT, || {
            let listed = self.call(self.members[0], "GET", &path, &Value::Null)?;
            match listed["subscriptions"].as_array().map_or(&[][..], Vec::as_slice) {
                [] => Ok(Value::Null),
                all if all.iter().any(|one| one["suspended"].is_string()) => Err(listed.to_string()),
                _ => self.call(self.members[0], "PUT", &barrier, &json!({"qos": 1})),
            }
        });

        self.change("DELETE", &barrier, &Value::Null);
    }

    fn await_decision(&self, topic: &str, allowed: bool) {
        let query = json!({"action": "sub", "topic": topic, "client_id": name(0), "username": USER.0});
        for node in &self.members {
            until("every node has applied the policy", STEP_TIMEOUT, || {
                let explained = self.call(*node, "POST", "policies/explain", &query)?;
                if explained["allowed"] == allowed { Ok(()) } else { Err(explained.to_string()) }
            });
        }
    }

    pub(super) fn restart(&mut self, member: usize, kill: bool, queue_limit: Option<u32>) {
        self.shared.history.record(Event::NodeChanging);

        let index = self.members[member % self.members.len()];
        let node = &mut self.cluster.nodes[index];
        if kill {
            node.kill();
        } else {
            node.terminate();
            node.ended(STEP_TIMEOUT);
        }

        if let Some(limit) = queue_limit {
            self.shared.history.record(Event::QueueLimit(limit));
            node.set_variable("ROLLCALL_LIMITS__CLIENT_QUEUE_MESSAGES", &limit.to_string());
        }

        node.start();
        self.cluster.wait_node_ready(index);
    }

    pub(super) fn join(&mut self) {
        self.shared.history.record(Event::NodeChanging);
        let name = format!("n{}", self.cluster.nodes.len() + 1);
        let index = self.cluster.add_node(&name);
        self.cluster.wait_node_ready(index);
        self.run_command(&["join", &name]);
        self.members.push(index);
        self.announce_members();
    }

    pub(super) fn leave(&mut self, member: usize) {
        self.shared.history.record(Event::NodeChanging);
        let index = self.members.remove(member % self.members.len());
        self.announce_members();
        self.run_command(&["leave", &self.cluster.nodes[index].name, "--wait"]);
    }

    /// The length of each inbox, and the drop counters.
    pub(super) fn observe(&mut self) -> Result<(Vec<u64>, Counters), String> {
        let mut lengths = Vec::new();
        let mut counters = Counters::default();
        for client in (0..CLIENTS.len()).filter(|client| CLIENTS[*client].persistent) {
            let session = self.call(self.members[0], "GET", &format!("sessions/{}", name(client)), &Value::Null)?;
            lengths.push(session["queued_messages"].as_u64().unwrap_or(0));
            counters.sessions.extend(session["dropped_messages"].as_u64().map(|dropped| (client, dropped as usize)));
        }

        for node in &self.members {
            for sample in
                metrics::samples(self.cluster.nodes[*node].addresses.admin, "rollcall_messages_dropped_total")?
            {
                match sample.labels.as_str() {
                    r#"reason="queue_full""# | r#"reason="no_member""# => counters.full += sample.value as usize,
                    r#"reason="expired""# => counters.expired += sample.value as usize,
                    _ => {}
                }
            }
        }

        // Only the leader of an inbox group counts its drops, so a change of leader can lose some.
        let leaders = self.leaders()?;
        if leaders != self.leaders {
            self.shared.history.record(Event::NodeChanging);
            self.leaders = leaders;
        }

        Ok((lengths, counters))
    }

    fn leaders(&self) -> Result<Vec<BTreeSet<String>>, String> {
        let led_by = |node: &usize| self.cluster.led_by(*node).map(|groups| groups.into_iter().collect());
        self.members.iter().map(led_by).collect()
    }

    fn announce_members(&self) {
        let listeners = self.members.iter().map(|node| self.cluster.nodes[*node].addresses.mqtt);
        *self.shared.nodes.lock().unwrap() = listeners.collect();
    }

    fn run_command(&self, arguments: &[&str]) {
        until(&format!("rollcall {arguments:?} succeeds"), STEP_TIMEOUT, || {
            let mut command = cli(self.cluster, (self.members[0], OPERATOR), arguments);
            let (code, text) = outcome(command.args(["--timeout", &format!("{}s", STEP_TIMEOUT.as_secs())]).output());
            if code == Some(0) { Ok(()) } else { Err(text) }
        });
    }

    fn change(&self, method: &str, path: &str, body: &Value) {
        until(&format!("{method} {path}"), STEP_TIMEOUT, || self.call(self.members[0], method, path, body));
    }

    /// A 404 is `Null`: a repeated DELETE gets one, and so does the query for an ended session.
    fn call(&self, node: usize, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let admin = self.cluster.nodes[node].addresses.admin;
        let authorization = basic(ADMIN.0, ADMIN.1);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers = [("Authorization", authorization.as_str())];
        let response = http::send_json(admin, method, &format!("/api/v1/{path}"), &headers, &body)?;
        match response.status {
            200 | 201 => Ok(json_of(&response)),
            204 => Ok(Value::Null),
            404 if matches!(method, "GET" | "DELETE") => Ok(Value::Null),
            status => Err(format!("{method} {path}: {status} {}", response.text())),
        }
    }
}
