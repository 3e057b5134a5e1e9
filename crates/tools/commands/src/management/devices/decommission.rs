//! Implements `rollcall devices decommission`, which removes a device after a preview.

use super::DeviceArguments;
use crate::management::{Api, consent, findings::print_dry_run, received::Received};
use clap::Args;
use rollcall_api_model::{ChangeFinding, DRY_RUN_PREFIX, Decommissioned, DryRun};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::de::DeserializeOwned;
use std::time::Duration;

/// Longer than the node's retries during an election.
const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Args, Debug)]
pub struct DecommissionArguments {
    #[command(flatten)]
    device: DeviceArguments,
    /// Only show what would be removed and what would stay.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

pub(super) fn run(DecommissionArguments { device, dry_run, yes }: &DecommissionArguments) -> Result<(), Failure> {
    let api = Api::with_timeout(&device.api, TIMEOUT)?.quiet();
    let path = format!("devices/{}", encode_segment(&device.id));

    let response = api.delete(&format!("{DRY_RUN_PREFIX}{path}"))?;
    if *dry_run && device.api.json {
        return print_dry_run(&device.api, &response);
    }

    let preview: DryRun = parse(&response)?;
    let text = describe(&device.id, &preview.findings);
    if *dry_run {
        return output::line(format_args!("{text}\ndry run: nothing was changed"));
    }

    output::print_stderr(text);
    let has_removals = preview.findings.iter().any(|finding| !finding.is_warning());
    if has_removals && !yes {
        consent::ask("decommission it permanently?", "removed")?;
    }

    // Without removals in the preview, a request could remove a device that appeared since, unconfirmed.
    let result: Received<Decommissioned> = if has_removals {
        let path = format!("{path}?{}", consent::parameter(&preview.confirm));
        parse(&api.delete(&path).map_err(|failure| interrupted(&failure))?)?
    } else {
        let body = Decommissioned { client_id: device.id.clone(), removed: false, findings: preview.findings };
        Received { json: serde_json::json!(body), body }
    };

    output::print_result(device.api.json, &result.json, conclusion(&result.body))
}

/// Each warning of a removal is about a way to log in that remains.
fn conclusion(result: &Decommissioned) -> String {
    if !result.removed {
        return "nothing was removed".to_owned();
    }

    let id = printable(&result.client_id);
    if result.findings.iter().any(ChangeFinding::is_warning) {
        return format!("{id} is only partly decommissioned: it can still log in");
    }

    format!("{id} is decommissioned")
}

fn parse<T: DeserializeOwned>(response: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(response).map_err(|_| Failure::new("the response does not list what is removed"))
}

fn describe(client_id: &str, findings: &[ChangeFinding]) -> String {
    let mut lines = vec![format!("decommissioning {}:", printable(client_id))];
    for finding in findings {
        let prefix = if finding.is_warning() { "warning: " } else { "" };
        lines.push(format!("  {prefix}{}", printable(&finding.message)));
    }

    lines.join("\n")
}

fn interrupted(failure: &Failure) -> Failure {
    let advice = "it is safe to repeat the command".to_owned();
    Failure::from_messages([failure.messages(), &[advice]].concat())
}
