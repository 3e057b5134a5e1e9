//! Implements `rollcall sessions remove` for the sessions of offline clients that match a selection.

use super::{
    Api, Method,
    arguments::{ManagementArguments, SessionRemovalOptions},
    consent,
};
use rollcall_api_model::{GivenSessionRemoval, REMOVAL_EXAMPLES_MAX, RemovedSessions};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use std::time::Duration;

/// Longer than a step of the node, with its waits for a quorum.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) fn run(options: &SessionRemovalOptions, arguments: &ManagementArguments) -> Result<(), Failure> {
    let api = Api::with_timeout(arguments, STEP_TIMEOUT)?;
    let mut request = GivenSessionRemoval {
        client_id: options.client_id.clone(),
        username: options.username.clone(),
        offline_for_s: options.offline_for,
        all: options.all,
        dry_run: true,
        as_of: None,
        after: None,
    };

    let mut selected = RemovedSessions::default();
    while run_step(&api, &mut request, &mut selected)? {}

    let preview = describe_preview(&selected);
    if options.dry_run || selected.sessions == 0 {
        return print_total(arguments, &selected, options.dry_run, &preview);
    }

    output::print_stderr(&preview);
    if !options.yes {
        consent::ask("remove them permanently?", "removed")?;
    }

    request.dry_run = false;
    let mut removed = RemovedSessions::default();
    loop {
        let has_more = run_step(&api, &mut request, &mut removed).map_err(|failure| interrupted(&failure, &removed))?;
        if !has_more {
            return print_total(arguments, &removed, false, &describe_result(&removed));
        }

        output::print_stderr(format_args!("removed {} of {}", removed.sessions, selected.sessions));
    }
}

/// Adds the result of one step to `total`, and advances the request. Returns true if another step must follow.
fn run_step(api: &Api, request: &mut GivenSessionRemoval, total: &mut RemovedSessions) -> Result<bool, Failure> {
    let response = api.send(Method::Post, "session-removals", &[], &json!(request).to_string())?;
    let step: RemovedSessions =
        serde_json::from_slice(&response).map_err(|_| Failure::new("the response has no number of sessions"))?;

    total.sessions += step.sessions;
    total.queued_messages += step.queued_messages;
    total.queued_bytes += step.queued_bytes;
    total.skipped += step.skipped;
    total.examples.extend(step.examples);
    total.examples.truncate(REMOVAL_EXAMPLES_MAX);

    total.as_of = step.as_of;

    request.as_of = Some(step.as_of);
    request.after = step.next;
    Ok(request.after.is_some())
}

fn interrupted(failure: &Failure, removed: &RemovedSessions) -> Failure {
    let advice = format!("the removal stopped after at least {} sessions; repeat the command", removed.sessions);
    Failure::from_messages([failure.messages(), &[advice]].concat())
}

fn print_total(
    arguments: &ManagementArguments,
    total: &RemovedSessions,
    is_dry_run: bool,
    sentence: &str,
) -> Result<(), Failure> {
    let mut object = json!(total);
    object["dry_run"] = json!(is_dry_run);
    output::print_result(arguments.json, &object, sentence)
}

fn describe_counts(total: &RemovedSessions) -> String {
    let sessions = if total.sessions == 1 { "session" } else { "sessions" };
    let messages = if total.queued_messages == 1 { "message" } else { "messages" };
    format!(
        "{} offline {sessions} with {} queued {messages} ({} bytes)",
        total.sessions, total.queued_messages, total.queued_bytes
    )
}

fn describe_preview(selected: &RemovedSessions) -> String {
    if selected.sessions == 0 {
        return "no offline session matches".to_owned();
    }

    let examples: Vec<_> = selected.examples.iter().map(|client_id| printable(client_id)).collect();
    let more = match selected.sessions.saturating_sub(examples.len() as u64) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("selected {}: {}{more}", describe_counts(selected), examples.join(", "))
}

fn describe_result(removed: &RemovedSessions) -> String {
    let counts = describe_counts(removed);
    match removed.skipped {
        0 => format!("removed {counts}"),
        count => format!("removed {counts}; skipped {count} whose client had returned or whose session had ended"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preview_has_the_counts_and_printable_examples() {
        assert_eq!(describe_preview(&RemovedSessions::default()), "no offline session matches");

        let examples = vec!["a".to_owned(), "b\u{1b}".to_owned()];
        let selected =
            RemovedSessions { sessions: 3, queued_messages: 1, queued_bytes: 40, examples, ..Default::default() };
        assert_eq!(
            describe_preview(&selected),
            "selected 3 offline sessions with 1 queued message (40 bytes): a, b\\u{1b} and 1 more"
        );
    }
}
