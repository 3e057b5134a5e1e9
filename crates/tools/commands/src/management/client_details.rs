//! Implements `rollcall clients show`, which reports everything about one client, starting with its problems.

use super::{
    Api,
    arguments::SessionArguments,
    received::Received,
    sessions, subscriptions,
    table::{cells, optional, protocol, table, time},
};
use crate::{payload, utc::utc};
use rollcall_api_model::{ClientDetails, Finding, Traffic};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};

const UNKNOWN: &str = "unknown";

pub(super) fn show(SessionArguments { id, api }: &SessionArguments) -> Result<(), Failure> {
    if id.is_empty() {
        return Err(Failure::new("the client id must not be empty"));
    }

    let path = format!("clients/{}/details", encode_segment(id));
    let Received::<ClientDetails> { body: details, mut json } = Api::new(api)?.read(&path)?;
    let status = status(&details);
    if api.json {
        json["status"] = status.into();
        output::json(json)?;
    } else {
        output::print(report(&details))?;
    }

    match status {
        UNKNOWN => Err(Failure::new(format!("the status of {} is unknown", printable(id)))),
        _ => Ok(()),
    }
}

fn status(details: &ClientDetails) -> &'static str {
    if details.unavailable.iter().any(|part| part == "presence") {
        UNKNOWN
    } else if details.presence.as_ref().is_some_and(|presence| presence.client.online) {
        "online"
    } else {
        "offline"
    }
}

fn report(details: &ClientDetails) -> String {
    let mut sections = vec![findings(details), summary(details)];
    if !details.subscriptions.is_empty() {
        sections.push(format!("Subscriptions\n{}", subscriptions::subscription_table(&details.subscriptions)));
    }

    if let Some(queue) = details.queue.as_ref().filter(|queue| !queue.messages.is_empty()) {
        sections.push(format!("Queue\n{}", sessions::queue_table(queue)));
    }

    sections.extend(history_sections(details));
    sections.join("\n")
}

/// Formats the recent rejections and connections.
pub(super) fn history_sections(details: &ClientDetails) -> Vec<String> {
    let mut sections = Vec::new();
    if !details.refusals.is_empty() {
        let text = table(&["last", "times", "action", "address", "node", "why"], &details.refusals, |refusal| {
            cells(&[&utc(refusal.at), &refusal.times, &refusal.action, &refusal.address, &refusal.node, &refusal.why])
        });
        sections.push(format!("Rejections\n{text}"));
    }

    if !details.connections.is_empty() {
        let text = table(&["connected", "disconnected", "node", "address", "reason"], &details.connections, |recent| {
            let reason = optional(recent.reason.as_ref());
            cells(&[&utc(recent.connected_at), &time(recent.disconnected_at), &recent.node, &recent.address, &reason])
        });
        sections.push(format!("Recent connections\n{text}"));
    }

    sections
}

pub(super) fn findings_section(details: &ClientDetails) -> Option<String> {
    let row = |finding: &Finding| cells(&[&time(finding.at), &finding.cause, &finding.message]);
    let text = table(&["time", "cause", "message"], &details.findings, row);
    (!details.findings.is_empty()).then(|| format!("Findings\n{text}"))
}

pub(super) fn incomplete_notice(unavailable: &[String]) -> String {
    format!("This report is incomplete. These parts or nodes are missing: {}\n", printable(&unavailable.join(", ")))
}

fn findings(details: &ClientDetails) -> String {
    let findings = details.findings.as_slice();
    let unavailable = &details.unavailable;
    let mut text = match findings {
        [] if !unavailable.is_empty() => String::new(),
        [] if details.presence.is_none() && details.registered => {
            "This device is registered, and has not connected yet.\n".to_owned()
        }
        [] if details.presence.is_none() && details.session.is_none() => {
            "There is no record of this client id. Client ids are case-sensitive.\n".to_owned()
        }
        [] => "No problems found.\n".to_owned(),
        _ => findings_section(details).unwrap_or_default(),
    };

    if !unavailable.is_empty() {
        text.push_str(&incomplete_notice(unavailable));
    }

    text
}

fn summary(details: &ClientDetails) -> String {
    let client = details.presence.as_ref().map(|presence| presence.client.clone()).unwrap_or_default();
    let open = details.connection.as_ref();
    let session = details.session.as_ref();
    let will = details.will.as_ref();

    let state = match (status(details), client.since) {
        (UNKNOWN, _) => UNKNOWN.to_owned(),
        ("offline", None) => "offline (no connection is recorded)".to_owned(),
        (status, since) => format!("{status} since {}", time(since)),
    };

    let session_text = session.map(|session| {
        let dropped = session.dropped_messages;
        format!("persistent, {} queued ({} bytes), {dropped} dropped", session.queued_messages, session.queued_bytes)
    });

    let expires_in_ms = session.and_then(|session| session.expires_in_ms);
    let will_text = will
        .map(|will| format!("{} (QoS {}): {}", will.message.topic, will.message.qos, payload::preview(&will.message)));
    let traffic =
        |Traffic { messages, packets, bytes }| format!("{messages} messages, {packets} packets, {bytes} bytes");

    // The open connection is more recent than the presence record, which also covers offline clients.
    let fields = [
        ("client", Some(details.client_id.clone())),
        ("status", Some(state)),
        ("identity", details.registered.then(|| "registered".to_owned())),
        ("node", open.map(|open| open.node.clone()).or(client.node)),
        ("address", open.map(|open| open.address.clone())),
        ("user", open.map(|open| open.username.clone()).or(client.username)),
        ("protocol", open.map(|open| open.protocol_version).or(client.protocol_version).map(protocol)),
        ("keep-alive", open.map(|open| open.keep_alive).or(client.keep_alive).map(|seconds| format!("{seconds} s"))),
        ("in flight", open.map(|open| open.in_flight.to_string())),
        ("from client", open.and_then(|open| open.received).map(traffic)),
        ("to client", open.and_then(|open| open.sent).map(traffic)),
        ("last disconnect", client.last_disconnect.map(|last| format!("{} ({})", utc(last.at), last.reason))),
        ("session", session_text),
        ("session expires", expires_in_ms.map(|ms| format!("in {} s", ms.div_ceil(1000)))),
        ("will", will_text),
        ("will due", will.and_then(|will| will.due_at).map(utc)),
    ];

    let rows: Vec<_> = fields.into_iter().filter_map(|(name, value)| Some(vec![name.to_owned(), value?])).collect();
    output::table(&["", ""], &rows, &mut Vec::new(), false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model::{Client, ClientPresence};

    fn without(parts: &[&str]) -> ClientDetails {
        let unavailable = parts.iter().map(ToString::to_string).collect();
        ClientDetails { client_id: "a".to_owned(), unavailable, ..ClientDetails::default() }
    }

    #[test]
    fn an_undetermined_status_is_never_offline() {
        let details = without(&["presence", "n3"]);
        let text = report(&details);
        assert!(text.contains("status  unknown") && !text.contains("offline"), "{text}");
        assert!(text.contains("are missing: presence, n3") && !text.contains("No problems"), "{text}");
        assert_eq!(status(&without(&["n3"])), "offline");
    }

    #[test]
    fn findings_come_first_and_are_escaped() {
        let client = Client { online: true, since: Some(0), ..Client::default() };
        let text = report(&ClientDetails {
            presence: Some(ClientPresence { client, ..ClientPresence::default() }),
            findings: vec![Finding { cause: "new_cause".to_owned(), message: "x\ny".to_owned(), at: None }],
            ..without(&[])
        });
        assert!(text.starts_with("Findings\ntime  cause      message\n-     new_cause  x\\u{a}y\n"), "{text}");
        assert!(text.contains("online since 1970"), "{text}");
    }
}
