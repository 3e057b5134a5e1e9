//! `rollcall logins refresh`: applies changes in the login database or the authentication service to existing clients.

use super::{Api, Method, arguments::ManagementArguments, received::Received};
use clap::{Args, Subcommand};
use rollcall_api_model::{GivenLoginRefresh, LoginRefresh};
use rollcall_terminal::{failure::Failure, output};
use std::time::Duration;

/// Covers the audit record and the node's wait for the result.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Subcommand, Debug)]
pub enum LoginsCommand {
    /// Reload the permissions of existing clients from PostgreSQL or the HTTP service.
    ///
    /// Applies to connections, subscriptions, wills and offline sessions on all nodes. Clients that can no longer log
    /// in are disconnected. If the backend is down, clients keep their permissions and the command fails.
    Refresh(RefreshArguments),
}

#[derive(Args, Debug)]
pub struct RefreshArguments {
    /// Only the client with this id.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only the clients of this user.
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(command: &LoginsCommand) -> Result<(), Failure> {
    let LoginsCommand::Refresh(arguments) = command;
    let api = Api::with_timeout(&arguments.api, REQUEST_TIMEOUT)?;
    let given = GivenLoginRefresh { client_id: arguments.client_id.clone(), username: arguments.username.clone() };
    let response = api.send(Method::Post, "login-refreshes", &[], &serde_json::json!(given).to_string())?;
    let mut refresh: Received<LoginRefresh> =
        serde_json::from_slice(&response).map_err(|_| Failure::new("the response is not a refresh"))?;

    while !refresh.body.finished {
        output::print_stderr(format_args!("in progress: {}", summary(&refresh.body)));
        refresh = api.read(&format!("login-refreshes/{}", refresh.body.id))?;
    }

    let LoginRefresh { unchanged, changed, revoked, deferred, .. } = refresh.body;

    // This is no failure: a script may refresh a device that is offline and has no session.
    if unchanged + changed + revoked + deferred == 0 {
        output::print_stderr(format_args!("warning: no connection or session with a PostgreSQL or HTTP login matches"));
    }

    output::print_result(arguments.api.json, &refresh.json, summary(&refresh.body))
}

fn summary(LoginRefresh { unchanged, changed, revoked, deferred, .. }: &LoginRefresh) -> String {
    format!("{changed} changed, {revoked} revoked, {unchanged} unchanged, {deferred} deferred to their next login")
}
