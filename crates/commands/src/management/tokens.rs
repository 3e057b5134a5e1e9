//! Implements `rollcall tokens`, which lists, creates and revokes API tokens.

use super::{
    Api, Method,
    arguments::{ListArguments, ManagementArguments},
    history::{cell, parse_duration_ms, time},
    listing::{self, cells, items},
};
use clap::{Args, Subcommand};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};

const HEADER: [&str; 6] = ["id", "role", "creator", "remark", "created", "expires"];

#[derive(Subcommand, Debug)]
pub enum TokensCommand {
    /// List API tokens, without their secrets.
    List(ListArguments),
    /// Create an API token and print it. It cannot be shown again.
    Create(CreateArguments),
    /// Revoke an API token.
    Revoke(RevokeArguments),
}

#[derive(Args, Debug)]
pub struct CreateArguments {
    /// The token's role.
    #[arg(long, value_name = "ROLE", default_value = "viewer", value_parser = ["viewer", "operator", "admin"])]
    role: String,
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
pub struct RevokeArguments {
    /// The token's id, as listed by `rollcall tokens list`.
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(command: &TokensCommand) -> Result<(), Failure> {
    match command {
        TokensCommand::List(ListArguments { api }) => {
            let response: Value = Api::new(api)?.read("tokens")?;
            let tokens = items(&response["tokens"]);
            if api.json {
                return output::json_list("tokens", tokens, api.json_lines);
            }
            output::print(listing::table(&HEADER, tokens, row))
        }
        TokensCommand::Create(arguments) => create(arguments),
        TokensCommand::Revoke(RevokeArguments { id, api }) => {
            Api::new(api)?.delete(&format!("tokens/{}", encode_segment(id)))?;
            let sentence = format!("token {} is revoked", printable(id));
            output::print_result(api.json, &json!({ "id": id, "revoked": true }), sentence)
        }
    }
}

fn row(token: &Value) -> Vec<String> {
    let times = vec![time(&token["created_at"]), time(&token["expires_at"])];
    [cells(token, &["id", "role", "created_by", "remark"]), times].concat()
}

fn create(CreateArguments { role, expires_in, remark, api }: &CreateArguments) -> Result<(), Failure> {
    let remark = remark.as_deref().unwrap_or_default();
    let body = json!({ "role": role, "expires_in_s": expires_in.map(|ms| ms / 1000), "remark": remark });
    let response = Api::new(api)?.send(Method::Post, "tokens", &[], &body.to_string())?;
    let issued: Value = serde_json::from_slice(&response).map_err(|_| Failure::new("the response is not a token"))?;
    if api.json {
        return output::json(issued);
    }
    // Standard output holds only the token, so that a script can capture it.
    let id = cell(&issued["id"]);
    output::print_stderr(format_args!("created token {} with role {role}; it cannot be shown again", printable(&id)));
    output::line(cell(&issued["token"]))
}
