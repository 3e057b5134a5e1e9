//! Records the stream of alert events. It resumes on the next node, and removes no duplicates.

use super::{Ms, TIMEOUT, now};
use rollcall_test_cluster::{Cluster, deadline, event_stream::EventStream};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    sync::mpsc::{Receiver, SendError, channel},
    thread,
};

#[derive(Clone, Debug)]
pub(super) struct Alert {
    pub(super) rule: String,
    /// Empty in an alert about a whole fleet.
    pub(super) client_id: String,
    pub(super) since: Ms,
    pub(super) raised: Ms,
    /// When the raise event reached the recorder.
    pub(super) arrived: Ms,
    pub(super) cleared: Option<Ms>,
}

pub(super) struct Recorder {
    /// The time of arrival, the kind and the data. Parsing is left for later, so that it delays no arrival.
    events: Receiver<(Ms, String, String)>,
    /// By alert id.
    pub(super) alerts: BTreeMap<String, Alert>,
}

impl Recorder {
    /// `filter` is appended to the query. The thread ends at its first event or error after the recorder is dropped.
    pub(super) fn start(cluster: &Cluster, filter: &str) -> Self {
        let query = format!("?kinds=alert_raised,alert_cleared{filter}");
        let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.addresses.http).collect();
        let mut last = deadline::until("the stream has a position", TIMEOUT, || {
            let first = EventStream::open(nodes[0], &query, None)?.next_event();
            first.filter(|event| event.kind == "position").and_then(|event| event.id).ok_or_else(String::new)
        });

        let (sender, events) = channel();
        thread::spawn(move || -> Result<(), SendError<(Ms, String, String)>> {
            for node in nodes.iter().cycle() {
                match EventStream::open(*node, &query, Some(last.as_str())) {
                    Ok(mut stream) => {
                        while let Some(event) = stream.next_event() {
                            last = event.id.unwrap_or(last);
                            sender.send((now(), event.kind, event.data))?;
                        }
                    }
                    Err(error) => sender.send((now(), "error".to_owned(), error))?,
                }

                deadline::pause();
            }

            Ok(())
        });

        Recorder { events, alerts: BTreeMap::new() }
    }

    /// Waits until exactly this many alerts are open. Panics if one is raised twice or cleared twice.
    pub(super) fn await_open(&mut self, expected: usize) {
        deadline::until(&format!("the stream shows {expected} open alerts"), TIMEOUT, || {
            while let Ok((arrived, kind, data)) = self.events.try_recv() {
                assert!(kind != "gap" && !data.starts_with("HTTP/1.1 410"), "the stream lost events: {data}");
                if kind.starts_with("alert_") {
                    self.record(arrived, &serde_json::from_str::<Value>(&data).unwrap());
                }
            }

            let open: Vec<_> = self.alerts.values().filter(|alert| alert.cleared.is_none()).collect();
            let count = open.len();
            if count == expected { Ok(()) } else { Err(format!("{count}, such as {:?}", &open[..count.min(12)])) }
        });
    }

    fn record(&mut self, arrived: Ms, event: &Value) {
        let text = |field: &str| event[field].as_str().unwrap_or_default().to_owned();
        let id = event["alert_id"].to_string();
        let at = event["timestamp"].as_i64().unwrap();
        let rule = text("rule");
        let client_id = text("clientid");

        if event["event"] == "alert.raised" {
            let since = event["since"].as_i64().unwrap();
            let earlier = self.alerts.insert(id, Alert { rule, client_id, since, raised: at, arrived, cleared: None });
            assert!(earlier.is_none(), "raised twice: {event} after {earlier:?}");
        } else {
            let alert = self.alerts.get_mut(&id).unwrap_or_else(|| panic!("cleared, but never raised: {event}"));
            assert!(alert.rule == rule && alert.client_id == client_id, "{event} has the id of {alert:?}");
            assert!(alert.cleared.is_none(), "cleared twice: {event}");
            alert.cleared = Some(at);
        }
    }
}
