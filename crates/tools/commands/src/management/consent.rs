//! Shows the plan of a change, and gets the user's consent to it.

use super::findings;
use rollcall_api_model::{CONFIRM_ALL, ChangeFinding, Consent, DryRun};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{failure::Failure, output};
use std::io::{self, IsTerminal as _};

pub(super) fn can_ask() -> bool {
    io::stdin().is_terminal()
}

/// Asks on a terminal, and fails anywhere else. `verb` is what did not happen then, such as `removed`.
pub(super) fn ask(question: &str, verb: &str) -> Result<(), Failure> {
    if !can_ask() {
        return Err(Failure::new(format!("nothing was {verb}; add --yes to confirm")));
    }

    output::print_stderr(format_args!("{question} [y/N]"));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(|error| Failure::io("cannot read the answer", &error))?;

    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(format!("nothing was {verb}"))),
    }
}

pub(super) fn parse_plan(response: &[u8]) -> Result<DryRun, Failure> {
    serde_json::from_slice(response).map_err(|_| Failure::new("the response is not the result of a dry run"))
}

/// Prints the plan's warnings, and asks if it does harm. Returns the value of the parameter `confirm`.
pub(super) fn approve(plan: &DryRun, is_confirmed: bool) -> Result<&str, Failure> {
    findings::print(&Vec::from_iter(plan.findings.iter().filter(|finding| finding.is_warning()).cloned()));

    // `--yes` was given before there was a plan.
    if is_confirmed {
        return Ok(CONFIRM_ALL);
    }

    if plan.findings.iter().any(|finding| finding.needs_consent) {
        ask("continue?", "changed")?;
    }

    Ok(&plan.confirm)
}

/// Returns the query parameter that limits a change to a plan.
pub(super) fn parameter(confirm: &str) -> String {
    format!("confirm={}", encode_segment(confirm))
}

/// Fails before the first of several requests, if a node would reject a later one.
pub(super) fn require(findings: &[ChangeFinding], consent: &Consent) -> Result<(), Failure> {
    consent.clone().spend(findings).map_err(|missing| {
        Failure::from_messages(vec![output::printable(&missing.message).into_owned(), "nothing was changed".to_owned()])
    })
}
