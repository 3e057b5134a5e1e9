//! `rollcall rebalance`: starts, follows and cancels a rebalance of client connections.

use super::{Api, Method, arguments::ManagementArguments, received::Received};
use clap::Args;
use rollcall_api_model::{Rebalance, RebalanceNode, RebalanceRequest, RebalanceResponse, RebalanceState};
use rollcall_terminal::{failure::Failure, output};
use serde_json::json;
use std::time::Duration;

const PATH: &str = "rebalance";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive polls that may fail, or miss the coordinator, before the command gives up.
const FAILED_POLLS_MAX: u32 = 5;

#[derive(Args, Debug)]
pub struct RebalanceArguments {
    /// Maximum disconnects per second in the whole cluster, 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rate: u16,
    /// Also move subscribers with clean sessions, which miss the messages published while they reconnect.
    #[arg(long)]
    include_clean_sessions: bool,
    /// Return once the rebalance has started.
    #[arg(long)]
    no_wait: bool,
    /// Only show the connections of each node and the latest rebalance.
    #[arg(long, conflicts_with_all = ["rate", "include_clean_sessions", "no_wait", "cancel"])]
    status: bool,
    /// Cancel the running rebalance.
    #[arg(long, conflicts_with_all = ["rate", "include_clean_sessions", "no_wait"])]
    cancel: bool,
    #[command(flatten)]
    api: ManagementArguments,
}

type Status = Received<RebalanceResponse>;

impl Status {
    fn parse(body: &[u8]) -> Result<Status, Failure> {
        serde_json::from_slice(body)
            .map_err(|error| Failure::new(format!("the response is not a rebalance status: {error}")))
    }

    fn started_at(&self) -> Option<u64> {
        self.body.rebalance.as_ref().map(|progress| progress.started_at)
    }

    fn is(&self, state: RebalanceState) -> bool {
        self.body.rebalance.as_ref().is_some_and(|progress| progress.state == state)
    }

    fn summary(&self) -> String {
        let nodes =
            self.body.nodes.iter().map(|RebalanceNode { node, connections, .. }| format!("{node} {connections}"));
        let nodes: Vec<_> = nodes.chain(self.body.unanswered.iter().map(|node| format!("{node} unknown"))).collect();
        let nodes = format!("connections: {}", nodes.join(", "));
        let Some(Rebalance { state, reason, rate, disconnected, reconnected, .. }) = &self.body.rebalance else {
            return format!("no rebalance is running; {nodes}");
        };

        let reason = reason.as_ref().map(|reason| format!("\n{reason}")).unwrap_or_default();
        format!("{state}: {disconnected} disconnected at up to {rate}/s, {reconnected} reconnected; {nodes}{reason}")
    }
}

pub fn rebalance(arguments: &RebalanceArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let print = |status: &Status| output::print_result(arguments.api.json, &status.json, status.summary());
    if arguments.status || arguments.cancel {
        let body = if arguments.cancel { api.delete(PATH)? } else { api.get(PATH)? };
        return print(&Status::parse(&body)?);
    }

    let options = json!(RebalanceRequest {
        rate: Some(arguments.rate),
        include_clean_sessions: arguments.include_clean_sessions
    });

    let mut status = Status::parse(&api.send(Method::Post, PATH, &[], &options.to_string())?)?;
    if arguments.no_wait {
        return print(&status);
    }

    output::print_stderr(
        "the rebalance continues if you interrupt this command; `rollcall rebalance --cancel` ends it",
    );

    let mut shown = String::new();
    while status.is(RebalanceState::Running) {
        if !arguments.api.json && shown != status.summary() {
            shown = status.summary();
            output::line(&shown)?;
        }
        status = poll(&api, status.started_at())?;
    }

    print(&status)?;
    if status.is(RebalanceState::Balanced) {
        Ok(())
    } else {
        Err(Failure::new("the rebalance ended before the connections were even"))
    }
}

/// Returns the next status of the rebalance that started at the given time.
fn poll(api: &Api, started_at: Option<u64>) -> Result<Status, Failure> {
    let mut failed_polls = 0;
    loop {
        #[allow(clippy::disallowed_methods, reason = "the progress can only be polled")]
        std::thread::sleep(POLL_INTERVAL);

        match api.get(PATH).and_then(|body| Status::parse(&body)) {
            Ok(status) if status.started_at() == started_at => return Ok(status),
            _ if failed_polls < FAILED_POLLS_MAX => failed_polls += 1,
            Ok(_) => {
                return Err(Failure::new(
                    "the rebalance's coordinator has stopped, or another rebalance has started; see `rollcall rebalance --status`",
                ));
            }
            Err(failure) => return Err(failure),
        }
    }
}
