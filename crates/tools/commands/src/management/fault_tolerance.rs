//! Implements `rollcall can-stop`, and the fault tolerance that `rollcall nodes` shows.

use super::{
    Api,
    arguments::{ManagementArguments, WaitArguments, node_name},
    polling::poll_until_done,
};
use clap::Args;
use rollcall_api_model::{FaultTolerance, StopCheck};
use rollcall_terminal::{failure::Failure, output};
use serde_json::json;

const PATH: &str = "fault-tolerance";
/// Lets a script distinguish "not safe" from a failed request.
const NOT_SAFE_EXIT_CODE: u8 = 3;

#[derive(Args, Debug)]
pub struct CanStopArguments {
    /// The nodes that would be down at the same time.
    #[arg(value_name = "NODE", required = true, value_delimiter = ',', value_parser = node_name)]
    names: Vec<String>,
    /// Wait until it is safe.
    #[arg(long = "wait")]
    until_safe: bool,
    #[command(flatten)]
    wait: WaitArguments,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn can_stop(arguments: &CanStopArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let names = &arguments.names;

    // This request also precedes a wait, so that a wrong name or password fails at once.
    let (mut check, mut remedy) = check_stop(&api, names)?;
    if arguments.until_safe && !check.safe {
        poll_until_done(&arguments.wait, || {
            let (check, remedy) = check_stop(&api, names)?;
            Ok((!check.safe).then(|| verdict(names, &check, remedy.as_deref())))
        })?;

        check = StopCheck { safe: true, reasons: Vec::new() };
        remedy = None;
    }

    let result = json!({ "nodes": names, "safe": check.safe, "reasons": check.reasons, "remedy": remedy });
    let printed = output::print_result(arguments.api.json, &result, verdict(names, &check, remedy.as_deref()));
    if check.safe { printed } else { Err(Failure::from_messages(Vec::new()).with_exit_code(NOT_SAFE_EXIT_CODE)) }
}

/// Returns whether the nodes may stop, and the remedy if they may not.
fn check_stop(api: &Api, names: &[String]) -> Result<(StopCheck, Option<String>), Failure> {
    let tolerance: FaultTolerance = api.read(&format!("{PATH}?stop={}", names.join(",")))?;
    let check = tolerance.stop.ok_or_else(|| Failure::new("the response does not say whether the nodes may stop"))?;

    let remedy = tolerance.remedy.filter(|_| !check.safe);
    Ok((check, remedy))
}

fn verdict(names: &[String], check: &StopCheck, remedy: Option<&str>) -> String {
    let names = names.join(", ");
    if check.safe {
        return format!("it is safe to stop {names} now");
    }

    let mut lines = vec![format!("it is not safe to stop {names} now:")];
    lines.extend(check.reasons.iter().map(|reason| format!("  {reason}")));
    lines.extend(remedy.map(|remedy| format!("remedy: {remedy}")));
    lines.join("\n")
}

/// Prints only the fault tolerance.
pub(super) fn show(arguments: &ManagementArguments) -> Result<(), Failure> {
    let api = Api::new(arguments)?;
    if arguments.json || arguments.json_lines {
        return output::json(String::from_utf8_lossy(&api.get(PATH)?));
    }

    sentences(api.read(PATH)?).into_iter().try_for_each(output::line)
}

/// Prints the fault tolerance to standard error, because scripts parse the table of nodes.
pub(super) fn print_notice(api: &Api) {
    if let Ok(tolerance) = api.read(PATH) {
        sentences(tolerance).into_iter().for_each(output::print_stderr);
    }
}

/// Describes the groups without a majority and the remedy, if there are any.
pub(super) fn outage(api: &Api) -> Option<String> {
    let tolerance: FaultTolerance = api.read(PATH).ok()?;
    (!tolerance.unavailable_groups.is_empty()).then(|| sentences(tolerance).join("; "))
}

fn sentences(tolerance: FaultTolerance) -> Vec<String> {
    let mut sentences = vec![tolerance.summary];
    sentences.extend(tolerance.remedy.map(|remedy| format!("remedy: {remedy}")));
    sentences
}
