//! Prints the dry run of a policy change, and warnings about unreachable policies.

use super::{Api, Method, arguments::ManagementArguments, findings};
use rollcall_api_model::{PolicyChangeResult, PolicyImpact, UnreachablePolicy};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::Value;

pub(super) const CHANGES_PATH: &str = "policy-changes";
/// Longer lists are cut. `--json` prints them whole.
const LISTED_MAX: usize = 20;

/// Sends a change that has `dry_run` set, and prints the result.
pub(super) fn dry_run(arguments: &ManagementArguments, change: &Value) -> Result<(), Failure> {
    let body = Api::new(arguments)?.quiet().send(Method::Post, CHANGES_PATH, &[], &change.to_string())?;
    if arguments.json {
        return output::json(String::from_utf8_lossy(&body));
    }

    let Ok(PolicyChangeResult { order, unreachable, findings, impact: Some(impact), .. }) =
        serde_json::from_slice(&body)
    else {
        return Err(Failure::new("the response is not the result of a dry run"));
    };

    // Scripts read this summary, so it stays complete although the findings repeat parts of it.
    output::print(describe(&order, &unreachable, &impact))?;
    findings::print(&findings);
    Ok(())
}

pub(super) fn warn(unreachable: &[UnreachablePolicy]) {
    warnings(unreachable).for_each(output::print_stderr);
}

fn describe(order: &[String], unreachable: &[UnreachablePolicy], impact: &PolicyImpact) -> String {
    let mut lines = vec![
        "dry run: nothing was changed".to_owned(),
        format!("order: {}", list(order)),
        format!("affected clients: {} of {}", impact.clients_affected, impact.clients_checked),
    ];

    let counts = [
        ("clients that may no longer connect", impact.clients_losing_connect),
        ("clients that lose a permission to publish (at least)", impact.clients_losing_publish),
        ("subscriptions suspended", impact.subscriptions_suspended),
        ("subscriptions removed permanently (the cluster has not adopted format 8)", impact.subscriptions_removed),
        ("subscriptions resumed", impact.subscriptions_resumed),
    ];

    lines.extend(counts.iter().filter(|(_, count)| *count > 0).map(|(label, count)| format!("  {label}: {count}")));
    if !impact.examples.is_empty() {
        lines.push(format!("  for example: {}", list(&impact.examples)));
    }

    if !impact.complete {
        lines.push("warning: some clients could not be checked, so the counts may be too low".to_owned());
    }

    lines.extend(warnings(unreachable));
    lines.join("\n") + "\n"
}

fn warnings(unreachable: &[UnreachablePolicy]) -> impl Iterator<Item = String> {
    let more = unreachable.len().saturating_sub(LISTED_MAX);
    let listed = unreachable.iter().take(LISTED_MAX).map(|UnreachablePolicy { name, shadowed_by }| {
        format!("warning: policy {} is unreachable, because it comes after {}", printable(name), list(shadowed_by))
    });
    listed.chain((more > 0).then(|| format!("warning: further unreachable policies: {more}")))
}

fn list(names: &[String]) -> String {
    let listed = names[..names.len().min(LISTED_MAX)].join(", ");
    format!("{}{}", printable(&listed), if names.len() > LISTED_MAX { ", …" } else { "" })
}
