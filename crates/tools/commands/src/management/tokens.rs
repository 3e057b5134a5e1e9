//! Implements `rollcall tokens`, which lists, creates and revokes API tokens.

use super::{
    Api, Method,
    arguments::{ListArguments, ManagementArguments},
    duration::parse_duration_ms,
    received::Received,
    table::{cells, table, time},
};
use crate::{list_option, utc::utc};
use clap::{Args, Subcommand};
use rollcall_api_model::{GivenToken, Issued, Role, Scope, Token, Tokens};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

const HEADER: [&str; 9] = ["id", "role", "creator", "remark", "created", "expires", "scopes", "fleets", "person"];

#[derive(Subcommand, Debug)]
pub enum TokensCommand {
    /// List API tokens, without their secrets.
    List(ListArguments),
    /// Show one API token, without its secret.
    Show(TokenArguments),
    /// Create an API token and print it. It cannot be shown again.
    Create(CreateArguments),
    /// Remove an API token, which revokes it and the tokens that were created with it.
    Remove(TokenArguments),
}

#[derive(Args, Debug)]
pub struct CreateArguments {
    /// The token's role. By default viewer, or the lowest role that its scopes need.
    #[arg(long, value_name = "ROLE", value_parser = ["viewer", "operator", "admin"])]
    role: Option<String>,
    /// Allow only these calls: status, call, publish, read (without payloads) or plan (export and dry runs of apply).
    #[arg(long, value_name = "SCOPE", value_delimiter = ',', value_parser = parse_scope)]
    scope: Vec<Scope>,
    /// Allow only the devices of these fleets.
    #[arg(long, value_name = "FLEET", value_delimiter = ',', value_parser = list_option::item)]
    fleet: Vec<String>,
    /// Lifetime of the token, such as `90s`, `15m`, `6h` or `2d`; unlimited by default.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_ms)]
    expires_in: Option<u64>,
    /// A note on what the token is for.
    #[arg(long, value_name = "TEXT")]
    remark: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct TokenArguments {
    /// The token's id, as listed by `rollcall tokens list`.
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(command: &TokensCommand) -> Result<(), Failure> {
    match command {
        TokensCommand::List(ListArguments { api }) => {
            let list: Received<Tokens> = Api::new(api)?.read("tokens")?;
            if api.json {
                return list.print_json(api.json_lines);
            }
            output::print(table(&HEADER, &list.body.tokens, row))
        }
        TokensCommand::Show(TokenArguments { id, api }) => {
            let token: Received<Token> = Api::new(api)?.read(&format!("tokens/{}", encode_segment(id)))?;
            if api.json { output::json(token.json) } else { output::print(table(&HEADER, [&token.body], row)) }
        }
        TokensCommand::Create(arguments) => create(arguments),
        TokensCommand::Remove(TokenArguments { id, api }) => {
            Api::new(api)?.delete(&format!("tokens/{}", encode_segment(id)))?;
            let sentence = format!("token {} is revoked", printable(id));
            output::print_result(api.json, &json!({ "id": id, "revoked": true }), sentence)
        }
    }
}

fn parse_scope(text: &str) -> Result<Scope, &'static str> {
    serde_json::from_value(json!(text.trim())).map_err(|_| "the scopes are status, call, publish, read and plan")
}

fn row(token: &Token) -> Vec<String> {
    let created = utc(token.created_at);
    let expires = time(token.expires_at);
    let scopes = allowed(token.scopes.as_deref());
    let fleets = allowed(token.fleets.as_deref());
    let person = token.person.as_ref().map(|person| person.name.clone()).unwrap_or_default();
    cells(&[&token.id, &token.role, &token.created_by, &token.remark, &created, &expires, &scopes, &fleets, &person])
}

fn allowed<T: ToString>(names: Option<&[T]>) -> String {
    match names {
        None => "(all)".to_owned(),
        Some([]) => "(none)".to_owned(),
        Some(names) => names.iter().map(T::to_string).collect::<Vec<_>>().join(","),
    }
}

/// Returns the text that follows the role in a confirmation.
pub(super) fn limits<T: ToString>(scopes: Option<&[T]>, fleets: Option<&[String]>) -> String {
    format!(", scopes {} and fleets {}", printable(&allowed(scopes)), printable(&allowed(fleets)))
}

fn create(CreateArguments { role, scope, fleet, expires_in, remark, api }: &CreateArguments) -> Result<(), Failure> {
    let role: Role = match role {
        Some(name) => serde_json::from_value(json!(name)).map_err(|error| Failure::new(error.to_string()))?,
        None => Role::lowest_for(scope),
    };

    let body = json!(GivenToken {
        role,
        scopes: (!scope.is_empty()).then(|| scope.clone()),
        fleets: (!fleet.is_empty()).then(|| fleet.clone()),
        remark: remark.clone().unwrap_or_default(),
        expires_at: None,
        expires_in_s: expires_in.map(|ms| ms / 1000)
    });

    let response = Api::new(api)?.send(Method::Post, "tokens", &[], &body.to_string())?;
    let issued: Received<Issued> =
        serde_json::from_slice(&response).map_err(|_| Failure::new("the response is not a token"))?;
    if api.json {
        return output::json(issued.json);
    }

    // Standard output holds only the token, so that a script can capture it.
    let Token { id, scopes, fleets, .. } = issued.body.shown;
    let limits = limits(scopes.as_deref(), fleets.as_deref());
    output::print_stderr(format_args!(
        "created token {} with role {role}{limits}; it cannot be shown again",
        printable(&id)
    ));

    output::line(issued.body.token)
}
