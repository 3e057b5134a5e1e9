//! Translates the `topic` lines of a bridge into filters and prefix mappings.

use crate::Report;
use crate::mosquitto::config::Section;
use crate::policies::is_valid_filter;
use serde_json::{Value, json};

const RESERVED_ROOTS: [&str; 5] = ["$SYS", "$events", "$rollcall-alerts", "$share", "$queue"];

/// One direction of a bridge.
#[derive(Default)]
pub(super) struct Routes {
    pub(super) filters: Vec<String>,
    pub(super) prefixes: Vec<Value>,
}

impl Routes {
    /// As in Mosquitto, the first matching line that has a prefix maps a topic, even after a line without one.
    fn add_line(&mut self, filter: &str, remove: &str, add: &str) {
        if !self.filters.iter().any(|known| known == filter) {
            self.filters.push(filter.to_owned());
        }
        if !remove.is_empty() || !add.is_empty() {
            self.prefixes.push(json!({"filter": filter, "remove": remove, "add": add}));
        }
    }
}

struct Topic<'a> {
    direction: String,
    qos: &'a str,
    local_prefix: &'a str,
    remote_prefix: &'a str,
    local: String,
    remote: String,
}

/// Returns the outgoing and the incoming routes.
pub(super) fn routes(settings: &Section, report: &mut Report) -> (Routes, Routes) {
    let mut outgoing = Routes::default();
    let mut incoming = Routes::default();
    for setting in settings.0.iter().filter(|setting| setting.key == "topic") {
        let Topic { direction, qos, local_prefix, remote_prefix, local, remote } = match parse(&setting.value) {
            Ok(topic) => topic,
            Err(why) => {
                report.skipped(&setting.at, why);
                continue;
            }
        };

        if direction != "in" {
            outgoing.add_line(&local, local_prefix, remote_prefix);
        }

        let unsubscribes = direction == "out" && settings.value("bridge_attempt_unsubscribe") != Some("false");
        if unsubscribes && incoming.filters.contains(&remote) {
            incoming.filters.retain(|filter| *filter != remote);
            report.differs(
                &setting.at,
                "Mosquitto unsubscribes from the remote filter of an out line, so the earlier incoming line with that \
                 filter is not imported; to receive it, set bridge_attempt_unsubscribe false and import again",
            );
        }

        if direction != "out" {
            // A source publishes under a root such as `$aws` only if a mapping adds that root.
            let rest_of_root = root(&local).strip_prefix(local_prefix).filter(|_| local.starts_with('$')).unwrap_or("");
            incoming.add_line(
                &remote,
                &format!("{remote_prefix}{rest_of_root}"),
                &format!("{local_prefix}{rest_of_root}"),
            );

            if may_be_point_to_point(&local) {
                report.differs(
                    &setting.at,
                    "incoming messages for +/p2p/+/# are dropped, because they would bypass the ACL",
                );
            }
        }

        match qos {
            "0" if direction != "out" => report.differs(
                &setting.at,
                "the bridge subscribes at QoS 1, so the remote broker queues messages in an outage",
            ),
            "2" => report.differs(&setting.at, "messages are bridged at QoS 1, so duplicates are possible"),
            _ => {}
        }
    }

    (outgoing, incoming)
}

fn root(filter: &str) -> &str {
    filter.split('/').next().unwrap_or_default()
}

fn may_be_point_to_point(filter: &str) -> bool {
    let levels: Vec<&str> = filter.split('/').collect();
    !filter.starts_with('$') && matches!(levels[..], ["#"] | [_, "#"] | [_, "+" | "p2p", _, ..])
}

/// Parses `pattern [direction [qos [local-prefix [remote-prefix]]]]`, where `""` is empty.
fn parse(value: &str) -> Result<Topic<'_>, &'static str> {
    let mut words = value.split_ascii_whitespace().map(|word| if word == "\"\"" { "" } else { word });
    let pattern = words.next().unwrap_or_default();
    let mut words = words.take_while(|word| !word.starts_with('#'));
    let direction = words.next().unwrap_or("out").to_ascii_lowercase();
    let qos = words.next().unwrap_or("0");

    let local_prefix = words.next().unwrap_or_default();
    let remote_prefix = words.next().unwrap_or_default();
    let local = format!("{local_prefix}{pattern}");
    let remote = format!("{remote_prefix}{pattern}");

    if !["in", "out", "both"].contains(&direction.as_str()) || !["0", "1", "2"].contains(&qos) {
        Err("expected a topic, a direction (in, out or both) and a QoS")
    } else if [&local, &remote]
        .iter()
        .any(|filter| !is_valid_filter(filter) || filter.contains('"') || filter.contains("${"))
    {
        Err("the topic is not a valid filter, or contains a quote or `${`")
    } else if local_prefix.contains(['+', '#']) || remote_prefix.contains(['+', '#']) {
        Err("a prefix must not contain a wildcard")
    } else if RESERVED_ROOTS.contains(&root(&local)) {
        Err("local topics under $SYS, $events, $rollcall-alerts, $share and $queue cannot be bridged")
    } else {
        Ok(Topic { direction, qos, local_prefix, remote_prefix, local, remote })
    }
}
