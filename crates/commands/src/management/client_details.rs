//! Implements `rollcall clients show`, which reports everything about one client, starting with its problems.

use super::{
    Api,
    arguments::SessionArguments,
    clients::protocol,
    history::{cell, time},
    listing::{cells, items, table},
    sessions, subscriptions,
};
use crate::payload;
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::Value;

const UNKNOWN: &str = "unknown";

pub(super) fn show(SessionArguments { id, api }: &SessionArguments) -> Result<(), Failure> {
    if id.is_empty() {
        return Err(Failure::new("the client id must not be empty"));
    }
    let path = format!("clients/{}/details", encode_segment(id));
    let mut details = Value::Object(Api::new(api)?.read(&path)?);
    let status = status(&details);
    if api.json {
        details["status"] = status.into();
        output::json(&details)?;
    } else {
        output::print(report(&details))?;
    }
    match status {
        UNKNOWN => Err(Failure::new(format!("the status of {} is unknown", printable(id)))),
        _ => Ok(()),
    }
}

fn status(details: &Value) -> &'static str {
    if items(&details["unavailable"]).iter().any(|part| part == "presence") {
        UNKNOWN
    } else if details["presence"]["online"] == true {
        "online"
    } else {
        "offline"
    }
}

fn report(details: &Value) -> String {
    let mut sections = vec![findings(details), summary(details)];
    let mut add = |title: &str, list: &[Value], format: &dyn Fn(&[Value]) -> String| {
        if !list.is_empty() {
            sections.push(format!("{title}\n{}", format(list)));
        }
    };
    add("Subscriptions", items(&details["subscriptions"]), &subscriptions::table);
    add("Queue", items(&details["queue"]["messages"]), &|_| sessions::queue_table(&details["queue"]));
    add("Rejections", items(&details["refusals"]), &|list| {
        table(&["last", "times", "action", "address", "node", "why"], list, |refusal| {
            [vec![time(&refusal["at"])], cells(refusal, &["times", "action", "address", "node", "why"])].concat()
        })
    });
    add("Recent connections", items(&details["connections"]), &|list| {
        table(&["connected", "disconnected", "node", "address", "reason"], list, |connection| {
            let times = vec![time(&connection["connected_at"]), time(&connection["disconnected_at"])];
            [times, cells(connection, &["node", "address", "reason"])].concat()
        })
    });
    sections.join("\n")
}

fn findings(details: &Value) -> String {
    let (findings, unavailable) = (items(&details["findings"]), items(&details["unavailable"]));
    let mut text = match findings {
        [] if !unavailable.is_empty() => String::new(),
        [] if details["presence"].is_null() && details["session"].is_null() => {
            "There is no record of this client id. Client ids are case-sensitive.\n".to_owned()
        }
        [] => "No problems found.\n".to_owned(),
        _ => {
            let row = |finding: &Value| [vec![time(&finding["at"])], cells(finding, &["cause", "message"])].concat();
            format!("Findings\n{}", table(&["time", "cause", "message"], findings, row))
        }
    };
    if !unavailable.is_empty() {
        let parts = unavailable.iter().map(cell).collect::<Vec<_>>().join(", ");
        text.push_str(&format!("This report is incomplete. These parts or nodes are missing: {}\n", printable(&parts)));
    }
    text
}

fn summary(details: &Value) -> String {
    let [presence, connection, session, will] =
        ["presence", "connection", "session", "will"].map(|part| &details[part]);
    // The open connection is more recent than the presence record, which also covers offline clients.
    let latest = |field: &str| if connection[field].is_null() { &presence[field] } else { &connection[field] };
    let mut rows = vec![vec!["client".to_owned(), cell(&details["client_id"])]];
    let mut add = |name: &str, source: &Value, format: &dyn Fn(&Value) -> String| {
        if !source.is_null() {
            rows.push(vec![name.to_owned(), format(source)]);
        }
    };
    add("status", details, &|_| match (status(details), presence["since"].is_null()) {
        (UNKNOWN, _) => UNKNOWN.to_owned(),
        ("offline", true) => "offline (no connection is recorded)".to_owned(),
        (status, _) => format!("{status} since {}", time(&presence["since"])),
    });
    add("node", latest("node"), &cell);
    add("address", &connection["address"], &cell);
    add("user", latest("username"), &cell);
    add("protocol", latest("protocol_version"), &protocol);
    add("keep-alive", latest("keep_alive"), &|seconds| format!("{seconds} s"));
    add("in flight", &connection["in_flight"], &cell);
    add("last disconnect", &presence["last_disconnect"], &|last| {
        format!("{} ({})", time(&last["at"]), cell(&last["reason"]))
    });
    add("session", session, &|session| {
        let [queued, bytes, dropped] =
            ["queued_messages", "queued_bytes", "dropped_messages"].map(|field| cell(&session[field]));
        format!("persistent, {queued} queued ({bytes} bytes), {dropped} dropped")
    });
    add("session expires", &session["expires_in_ms"], &|ms| {
        format!("in {} s", ms.as_u64().unwrap_or_default().div_ceil(1000))
    });
    add("will", will, &|will| format!("{} (QoS {}): {}", cell(&will["topic"]), will["qos"], payload::preview(will)));
    add("will due", &will["due_at"], &time);
    output::table(&["", ""], &rows, &mut Vec::new(), false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_undetermined_status_is_never_offline() {
        let details = json!({"client_id": "a", "presence": null, "unavailable": ["presence", "n3"]});
        let text = report(&details);
        assert!(text.contains("status  unknown") && !text.contains("offline"), "{text}");
        assert!(text.contains("are missing: presence, n3") && !text.contains("No problems"), "{text}");
        assert_eq!(status(&json!({"presence": null, "unavailable": ["n3"]})), "offline");
    }

    #[test]
    fn findings_come_first_and_are_escaped() {
        let text = report(&json!({
            "client_id": "a",
            "presence": {"online": true, "since": 0},
            "findings": [{"cause": "new_cause", "message": "x\ny", "at": null}],
        }));
        assert!(text.starts_with("Findings\ntime  cause      message\n-     new_cause  x\\u{a}y\n"), "{text}");
        assert!(text.contains("online since 1970"), "{text}");
    }
}
