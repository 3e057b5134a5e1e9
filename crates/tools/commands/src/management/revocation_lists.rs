//! Implements `rollcall revocation-lists`, which imports, lists and removes certificate revocation lists.

use super::{
    Api,
    arguments::{Change, ListArguments, ManagementArguments},
    findings::{dry_run_delete, print_dry_run},
    received::Received,
    table::{cells, optional, table, time},
};
use clap::{Args, Subcommand};
use rollcall_api_model::{DRY_RUN_PREFIX, REVOCATION_LIST_BYTES_MAX, RevocationList, RevocationLists};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use rollcall_text_files::{Pem, PemError};
use serde_json::json;
use std::{
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
    time::Duration,
};

const PATH: &str = "revocation-lists";
const HEADER: [&str; 7] = ["id", "issuer", "number", "serials", "issued", "next update", "state"];
/// Covers the node's verification, its count of clients and the commit.
const IMPORT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Subcommand, Debug)]
pub enum RevocationListsCommand {
    /// List the revocation lists.
    List(ListArguments),
    /// Show one revocation list.
    Show(IdArguments),
    /// Import a CA's list in place of its older one; revoked clients are disconnected.
    Set(Change<SetArguments>),
    /// Remove a revocation list; its certificates are accepted again.
    Remove(Change<IdArguments>),
}

#[derive(Args, Debug)]
pub struct IdArguments {
    /// The list's id, as listed by `rollcall revocation-lists list`.
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SetArguments {
    /// One list in DER, one or more in PEM, or `-` for standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// A PEM file with the intermediate CA that signed the list, and any CAs between it and a trusted one.
    #[arg(long, value_name = "FILE")]
    issuer: Option<PathBuf>,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(command: &RevocationListsCommand) -> Result<(), Failure> {
    match command {
        RevocationListsCommand::List(ListArguments { api }) => {
            let list: Received<RevocationLists> = Api::new(api)?.read(PATH)?;
            if api.json {
                return list.print_json(api.json_lines);
            }
            output::print(table(&HEADER, &list.body.revocation_lists, row))
        }
        RevocationListsCommand::Show(IdArguments { id, api }) => print_one(api, &Api::new(api)?.get(&path(id))?),
        RevocationListsCommand::Set(Change { of, dry_run }) => set(of, *dry_run),
        RevocationListsCommand::Remove(Change { of, dry_run: true }) => dry_run_delete(&of.api, &path(&of.id)),
        RevocationListsCommand::Remove(Change { of: IdArguments { id, api }, .. }) => {
            Api::new(api)?.delete(&path(id))?;
            let sentence = format!("revocation list {} is removed", printable(id));
            output::print_result(api.json, &json!({ "id": id, "removed": true }), sentence)
        }
    }
}

fn path(id: &str) -> String {
    format!("{PATH}/{}", encode_segment(id))
}

fn row(list: &RevocationList) -> Vec<String> {
    let [issued, due] = [Some(list.this_update), list.next_update].map(|at| time(at.map(|s| s.saturating_mul(1000))));
    let state = if list.stale { "stale" } else { "current" };
    cells(&[&list.id, &list.issuer, &optional(list.number.as_ref()), &list.serials, &issued, &due, &state])
}

fn print_one(api: &ManagementArguments, response: &[u8]) -> Result<(), Failure> {
    let list: Received<RevocationList> =
        serde_json::from_slice(response).map_err(|_| Failure::new("the response is not a revocation list"))?;
    if api.json { output::json(list.json) } else { output::print(table(&HEADER, [&list.body], row)) }
}

fn set(SetArguments { file, issuer, api }: &SetArguments, dry_run: bool) -> Result<(), Failure> {
    let invalid = |file: &Path, error: PemError| Failure::new(format!("{}: {error}", file.display()));
    let pem = Pem::parse_revocation_list(&read(file)?).map_err(|error| invalid(file, error))?;

    // Only lists and certificates are sent, because a CA's file may also hold its key.
    let lists = pem.revocation_lists_pem().map_err(|error| invalid(file, error))?;
    let mut issuers = pem.certificates_pem().unwrap_or_default();
    if let Some(issuer) = issuer {
        let certificates = Pem::parse(&read(issuer)?).and_then(|pem| pem.certificates_pem());
        issuers.push_str(&certificates.map_err(|error| invalid(issuer, error))?);
    }

    lists.iter().try_for_each(|list| check_size(file, list.len() + issuers.len()))?;
    let client = Api::streaming(api, IMPORT_IDLE_TIMEOUT)?;

    // A node that rejects the credentials closes the connection during a large upload, which would hide the cause.
    client.get(PATH)?;

    // A rejected list must not hold back the revocations of other CAs.
    let mut errors: Vec<String> = Vec::new();
    for (index, list) in lists.iter().enumerate() {
        let Err(failure) = import(&client, api, &format!("{list}{issuers}"), dry_run) else { continue };
        if lists.len() == 1 {
            return Err(failure);
        }
        errors.extend(failure.messages().iter().map(|why| format!("list {} of {}: {why}", index + 1, lists.len())));
    }

    if errors.is_empty() { Ok(()) } else { Err(Failure::from_messages(errors)) }
}

fn import(client: &Api, api: &ManagementArguments, body: &str, dry_run: bool) -> Result<(), Failure> {
    let bytes = body.len() as u64;
    let mut reader = body.as_bytes();
    let upload = ureq::SendBody::from_reader(&mut reader);
    if dry_run {
        return print_dry_run(api, &client.quiet().post_file(&format!("{DRY_RUN_PREFIX}{PATH}"), bytes, upload)?);
    }
    print_one(api, &client.post_file(PATH, bytes, upload)?)
}

fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let limit = REVOCATION_LIST_BYTES_MAX as u64 + 1;
    let read = match file.as_os_str() == "-" {
        true => io::stdin().take(limit).read_to_end(&mut bytes),
        false => File::open(file).and_then(|opened| opened.take(limit).read_to_end(&mut bytes)),
    };

    check_size(file, read.map_err(|error| Failure::io(format_args!("cannot read {}", file.display()), &error))?)?;
    Ok(bytes)
}

fn check_size(file: &Path, bytes: usize) -> Result<(), Failure> {
    if bytes <= REVOCATION_LIST_BYTES_MAX {
        return Ok(());
    }
    Err(Failure::new(format!("{} exceeds the limit of {} MiB in PEM", file.display(), REVOCATION_LIST_BYTES_MAX >> 20)))
}
