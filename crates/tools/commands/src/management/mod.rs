//! The management subcommands, which call the management API of any node. This file has the API client, `nodes` and
//! `drain`.

pub mod alarms;
pub mod arguments;
mod as_node;
pub mod audit;
pub mod backup;
pub mod block_rules;
mod capacity;
mod client_details;
pub mod client_id_rules;
pub mod clients;
mod consent;
mod dead_letters;
pub mod devices;
mod duration;
pub mod fault_tolerance;
mod findings;
pub mod fleets;
pub mod history;
pub mod import;
pub mod integration;
mod json_file;
pub mod limits;
mod listing;
pub mod log_level;
pub mod logins;
pub mod manifests;
pub mod membership;
mod no_match;
pub mod node_status;
pub mod policies;
mod policy_report;
mod polling;
mod progress;
pub mod rebalance;
mod received;
pub mod refusals;
pub mod replicas;
pub mod resources;
pub mod retained;
pub mod revocation_lists;
mod search_options;
mod session_removal;
pub mod sessions;
pub mod sso;
pub mod status_table;
pub mod subscriptions;
mod table;
pub mod tokens;
pub mod topic_metrics;
pub mod trace;
pub mod users;

use crate::{
    port::Port,
    web_client::{self, Timeout},
};
use arguments::{DrainArguments, ManagementArguments, NodesArguments};
use as_node::OwnNode;
use findings::FindingLog;
use received::Received;
use rollcall_api_model::{Node, Nodes, ProblemSummary, Readiness};
use rollcall_terminal::{failure::Failure, output};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use ureq::{Agent, http::Response};

/// The timeout for a management request. It is longer than the node's own wait for a quorum, so that the node can
/// report a missing quorum first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the node's own limit for a connection test.
const CONNECTION_TEST_TIMEOUT: Duration = Duration::from_secs(25);
/// Large enough for the list of a kind of resource that is at its limits.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// Prints the cluster's members as the addressed node knows them.
pub fn nodes(arguments: &NodesArguments) -> Result<(), Failure> {
    if arguments.resources {
        return node_status::resources(&arguments.api, arguments.node.as_deref());
    }

    if arguments.fault_tolerance {
        return fault_tolerance::show(&arguments.api);
    }

    let api = Api::new(&arguments.api)?;
    let body = node_status::select(api.get("nodes")?, "name", arguments.node.as_deref())?;
    if arguments.api.json_lines {
        let list: Received<Nodes> =
            serde_json::from_slice(&body).map_err(|_| Failure::new("the response is not a list of nodes"))?;
        return list.print_json_lines();
    }

    if arguments.api.json {
        return output::json(String::from_utf8_lossy(&body));
    }

    let Nodes { nodes } =
        serde_json::from_slice(&body).map_err(|_| Failure::new("the response is not a list of nodes"))?;
    let readiness = api.agent.get(format!("{}/readyz", api.url)).call();
    let body = readiness.and_then(|mut response| response.body_mut().read_to_vec()).unwrap_or_default();
    if let Ok(Readiness { ready: false, reasons }) = serde_json::from_slice(&body) {
        output::print_stderr(format_args!("this node is not ready: {}", reasons.join("; ")));
        if reasons.iter().any(|reason| reason.starts_with("no quorum")) {
            output::print_stderr("without a quorum, the list may be out of date");
        }
    }

    let rows: Vec<Vec<String>> = nodes.iter().map(row).collect();
    let header = ["name", "id", "state", "zone", "partitions", "votes", "mesh"];
    output::print(output::table(&header, &rows, &mut Vec::new(), true))?;

    for Node { name, id, .. } in nodes.iter().filter(|node| node.leaving && (node.partitions > 0 || node.votes)) {
        output::print_stderr(format_args!(
            "{name} (id {id}) is leaving, but its data is still needed; if its data directory exists, keep it"
        ));
    }

    fault_tolerance::print_notice(&api);
    Ok(())
}

fn row(node: &Node) -> Vec<String> {
    let state = match (node.leaving, node.draining, node.alive) {
        (true, ..) => "leaving",
        (false, true, true) => "draining",
        (false, true, false) => "drained",
        (false, false, true) => "alive",
        (false, false, false) => "down",
    };

    vec![
        node.name.clone(),
        node.id.to_string(),
        state.to_owned(),
        node.zone.clone().unwrap_or_else(|| "-".to_owned()),
        node.partitions.to_string(),
        if node.votes { "yes" } else { "no" }.to_owned(),
        node.mesh.clone(),
    ]
}

pub fn drain(arguments: &DrainArguments) -> Result<(), Failure> {
    let name = &arguments.name;
    let path = format!("nodes/{name}/drain");
    let api = Api::new(&arguments.api)?;
    let shortfall = if arguments.undo { None } else { capacity::warn_of_shortfall(&api, name) };

    if arguments.undo {
        api.delete(&path)?;
    } else {
        api.send(Method::Post, &path, &[], "")?;
    }

    let members = api.read::<Nodes>("nodes").map(|list| list.nodes).unwrap_or_default();
    let is_leaving = members.iter().any(|node| node.name == *name && node.leaving);
    let mut sentence = drain_result(name, arguments.undo, is_leaving);
    let mut result = json!({ "name": name, "draining": !arguments.undo });

    if let Some(clients) = shortfall {
        sentence = format!("{sentence}\nabout {clients} of its clients will stay offline until a node has capacity");
        result["clients_without_capacity"] = json!(clients);
    }

    output::print_result(arguments.api.json, &result, sentence)
}

fn drain_result(name: &str, undo: bool, is_leaving: bool) -> String {
    if is_leaving {
        format!("{name} is leaving the cluster and will not serve clients again; a drain does not change that")
    } else if undo {
        format!("{name} will serve clients again as soon as it is ready")
    } else {
        format!(
            "{name} is drained: it disconnects its clients and accepts none until you run `rollcall drain \
             {name} --undo`"
        )
    }
}

/// The HTTP method of a request with a body.
#[derive(Clone, Copy)]
enum Method {
    Post,
    Put,
}

/// A client for one node's management API.
#[derive(Clone)]
struct Api {
    agent: Agent,
    /// The admin address, without a trailing slash.
    url: String,
    base: String,
    authorization: Option<String>,
    findings: FindingLog,
    /// True once a request has succeeded, which shows that the URL is correct.
    has_succeeded: Arc<AtomicBool>,
}

impl Api {
    fn new(arguments: &ManagementArguments) -> Result<Api, Failure> {
        Api::with_timeout(arguments, REQUEST_TIMEOUT)
    }

    fn with_timeout(arguments: &ManagementArguments, timeout: Duration) -> Result<Api, Failure> {
        Api::build(arguments, Timeout::Total(timeout))
    }

    /// Returns a client for transfers that take longer than the normal request timeout.
    fn streaming(arguments: &ManagementArguments, idle_timeout: Duration) -> Result<Api, Failure> {
        Api::build(arguments, Timeout::Idle(idle_timeout))
    }

    fn build(arguments: &ManagementArguments, timeout: Timeout) -> Result<Api, Failure> {
        let given = arguments.url.as_deref();
        let (agent, url, authorization) = match &arguments.as_node {
            // The context is ignored: it may point to another machine, which must not receive this proof.
            Some(file) => {
                let node = OwnNode::new(file, given, arguments.login.ca_file().as_deref(), timeout)?;
                (node.agent, node.url, Some(node.authorization))
            }
            None => {
                let target = arguments.login.target(Port::Admin, given)?;
                let agent = web_client::build(&target.url, target.ca_file.as_deref(), timeout)?;
                (agent, target.url.trim_end_matches('/').to_owned(), target.authorization())
            }
        };

        Ok(Api {
            agent,
            base: format!("{url}/api/v1"),
            url,
            authorization,
            findings: FindingLog::default(),
            has_succeeded: Arc::default(),
        })
    }

    /// Sends a GET request and returns the response body as a stream, without a size limit.
    fn stream(&self, path: &str) -> Result<ureq::Body, Failure> {
        match self.request(path) {
            Ok(answer) if answer.status().is_success() => Ok(answer.into_body()),
            refused => self.read_response(refused).and(Err(Failure::new(format!("{}: no response", self.base)))),
        }
    }

    /// Sends a POST request with a file of the given size as its body.
    fn post_file(&self, path: &str, bytes: u64, body: ureq::SendBody<'_>) -> Result<Vec<u8>, Failure> {
        let mut request = self.agent.post(format!("{}/{path}", self.base)).header("Content-Length", bytes.to_string());
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        self.read_response(request.header("Content-Type", "application/octet-stream").send(body))
    }

    /// Sends a GET request, and returns the response whatever its status.
    fn request(&self, path: &str) -> Result<Response<ureq::Body>, ureq::Error> {
        let request = self.agent.get(format!("{}/{path}", self.base));
        match &self.authorization {
            Some(authorization) => request.header("Authorization", authorization).call(),
            None => request.call(),
        }
    }

    fn get(&self, path: &str) -> Result<Vec<u8>, Failure> {
        self.read_response(self.request(path))
    }

    fn delete(&self, path: &str) -> Result<Vec<u8>, Failure> {
        let request = self.agent.delete(format!("{}/{path}", self.base));
        self.read_response(match &self.authorization {
            Some(authorization) => request.header("Authorization", authorization).call(),
            None => request.call(),
        })
    }

    /// Sends a request with a JSON body.
    fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Result<Vec<u8>, Failure> {
        let target = format!("{}/{path}", self.base);
        let mut request = match method {
            Method::Post => self.agent.post(target),
            Method::Put => self.agent.put(target),
        };

        for (name, value) in headers {
            request = request.header(*name, *value);
        }

        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }

        self.read_response(request.header("Content-Type", "application/json").send(body))
    }

    /// Sends a GET request and parses the response as JSON.
    fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let body = self.get(path)?;
        serde_json::from_slice(&body).map_err(|error| Failure::new(format!("{}: {error}", self.base)))
    }

    /// Like [`Self::read`], and also returns the value for `If-Match`.
    fn read_with_etag<T: DeserializeOwned>(&self, path: &str) -> Result<(T, String), Failure> {
        let response = self.request(path);
        let etag = response.as_ref().ok().and_then(|it| it.headers().get("ETag")?.to_str().ok()).map(str::to_owned);

        let body = self.read_response(response)?;
        let object = serde_json::from_slice(&body).map_err(|error| Failure::new(format!("{}: {error}", self.base)))?;
        Ok((object, etag.ok_or_else(|| Failure::new("the response has no ETag; the node may run an older release"))?))
    }

    fn read_response(&self, answer: Result<Response<ureq::Body>, ureq::Error>) -> Result<Vec<u8>, Failure> {
        let failed = |error: ureq::Error| {
            let cause = if self.has_succeeded.load(Ordering::Relaxed) {
                web_client::describe_error_after_success(&error, Port::Admin)
            } else {
                web_client::describe_error(&error, Port::Admin)
            };

            Failure::new(format!("request to {} failed: {cause}", self.base))
        };

        let mut response = answer.map_err(failed)?;
        self.findings.receive(response.headers());

        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().map_err(failed)?;
        if response.status().is_success() {
            self.has_succeeded.store(true, Ordering::Relaxed);
            return Ok(body);
        }

        let detail = serde_json::from_slice::<ProblemSummary>(&body).ok().and_then(|problem| problem.detail);
        let status = response.status().as_u16();
        Err(Failure::new(match detail {
            Some(detail) if detail.starts_with("no such path; /api/v1/") => {
                format!("{status}: the node may run an older release that lacks this feature; it says: {detail}")
            }
            Some(detail) => format!("{status}: {detail}"),
            None if status == 431 => {
                format!("431 from {}: the token is too large for the node or its gateway", self.base)
            }
            None => format!("{status} from {}: check --url; {}", self.base, Port::Admin.advice()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_draining_while_it_serves_and_drained_afterwards() {
        let state = |alive, leaving, draining| row(&Node { alive, leaving, draining, ..Node::default() }).remove(2);
        assert_eq!([state(true, false, true), state(false, false, true)], ["draining", "drained"]);
        assert_eq!([state(true, false, false), state(false, false, false)], ["alive", "down"]);
        assert_eq!([state(true, true, true), state(false, true, false)], ["leaving", "leaving"]);
    }

    #[test]
    fn undoing_a_drain_promises_no_clients_to_a_leaving_node() {
        assert!(drain_result("n1", true, false).contains("will serve clients again"));
        assert!(drain_result("n1", true, true).contains("will not serve clients again"));
    }
}
