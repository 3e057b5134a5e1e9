//! Tests of rules, written as the JSON that the management API accepts.
#![allow(clippy::unwrap_used)]

mod auto_subscription;
mod enhancement;

use rollcall_client_rules::ClientInfo;

fn client<'a>(client_id: &'a str, username: &'a str) -> ClientInfo<'a> {
    ClientInfo { client_id, username, certificate: None }
}
