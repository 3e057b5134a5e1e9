//! Samples the sinks and the alarms through one node, as an operator's monitoring would.

use super::sinks::ALL;
use crate::common::json_of;
use rollcall_test_cluster::{config::ADMIN, deadline, http};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Default, Debug)]
pub(super) struct SinkSamples {
    pub(super) is_failing: bool,
    pub(super) lag_ms: u64,
    pub(super) lag_ms_max: u64,
    pub(super) bytes_max: u64,
    /// Every alarm that has named the sink.
    pub(super) alarms: BTreeSet<String>,
}

/// Dropping this stops the sampling.
pub(super) struct Monitor {
    samples: Arc<Mutex<BTreeMap<&'static str, SinkSamples>>>,
    _stop: SyncSender<()>,
}

impl Monitor {
    pub(super) fn start(admin: SocketAddr) -> Self {
        let (_stop, stopped) = sync_channel(0);
        let monitor = Monitor { samples: Arc::default(), _stop };
        let samples = monitor.samples.clone();
        std::thread::spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let alarms = fetch(admin, "alarms").unwrap_or_default();
                for name in ALL {
                    let Some(status) = fetch(admin, &format!("sinks/{name}/status")) else { continue };

                    let mut samples = samples.lock().unwrap();
                    let sink = samples.entry(name).or_default();
                    sink.is_failing = status["state"] == "failing";
                    sink.lag_ms = status.get("oldest_pending_age_ms").unwrap().as_u64().unwrap_or(0);
                    sink.lag_ms_max = sink.lag_ms_max.max(sink.lag_ms);
                    sink.bytes_max = sink.bytes_max.max(status["spool_bytes"].as_u64().unwrap());

                    let own =
                        alarms["alarms"].as_array().into_iter().flatten().filter(|alarm| alarm["subject"] == name);
                    sink.alarms.extend(own.map(|alarm| alarm["name"].as_str().unwrap().to_owned()));
                }
            }
        });

        monitor
    }

    pub(super) fn sink(&self, name: &str) -> SinkSamples {
        self.samples.lock().unwrap().get(name).cloned().unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn wait(&self, name: &str, timeout: Duration, check: impl Fn(&SinkSamples) -> bool) {
        deadline::until(&format!("the samples of sink {name}"), timeout, || {
            let samples = self.sink(name);
            if check(&samples) { Ok(()) } else { Err(format!("{samples:?}")) }
        });
    }
}

fn fetch(admin: SocketAddr, path: &str) -> Option<Value> {
    let authorization = http::basic(ADMIN.0, ADMIN.1);
    let response =
        http::request(admin, "GET", &format!("/api/v1/{path}"), &[("Authorization", &authorization)]).ok()?;
    (response.status == 200).then(|| json_of(&response))
}
