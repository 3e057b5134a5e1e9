//! Sets up logging and, if a collector is configured, the export of request traces. Logs go to standard error, so that
//! standard output carries only command output.
//!
//! A dedicated thread writes the log lines. If the reader of standard error stalls, lines are dropped and counted, and
//! `/readyz` reports that. Threads that serve clients never wait for the reader.
//!
//! Audit records bypass the level and the queue. They come from a thread of their own, which may wait.

use crate::log_directives;
use crate::traces::{ExporterGuard, TraceSettings};
use rollcall_config::{Config, LogFormat, TelemetryConfig};
use rollcall_node::{AUDIT_TARGET, LogHooks, LogLevel, ProcessHealthCheck};
use rollcall_terminal::failure::Failure;
use std::{
    io::{self, IsTerminal},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::{FilterExt, LevelFilter, Targets},
    fmt::{self, MakeWriter, writer::MakeWriterExt},
    layer::{Filter, SubscriberExt},
    reload::{self, Handle},
    util::SubscriberInitExt,
};

/// Default filters for libraries that log every step at info level, or malformed requests at error level. The user's
/// directives can override them. Trace spans are excluded from log lines.
const LIBRARY_DIRECTIVES: &str = "openraft=error,openraft::raft::raft_inner=off,openraft::raft::api::management=off,actix_http::h1::dispatcher=off,actix_server=warn,ntex=warn,ntex_io=error,krafka=off,sled=warn,rollcall::trace=off";
/// The number of lines that can be queued for the writer thread. Further lines are dropped.
const QUEUED_LINES_MAX: usize = 4_096;
/// How long `/readyz` reports dropped lines after it last detected one.
const DROP_WARNING_DURATION: Duration = Duration::from_secs(30);

/// Keeps logging active. Dropping it flushes the queued lines.
pub(crate) struct Logging {
    dropped: ErrorCounter,
    level: Arc<ReloadableFilter>,
    _writer: WorkerGuard,
    _traces: Option<ExporterGuard>,
}

/// The current log directives and the handle that replaces the filter at runtime.
struct ReloadableFilter {
    directives: Mutex<String>,
    filter: Handle<EnvFilter, Registry>,
}

fn filter(directives: &str) -> Result<EnvFilter, String> {
    let directives = log_directives::normalize(directives)?;
    EnvFilter::try_new(format!("{LIBRARY_DIRECTIVES},{directives}")).map_err(|error| error.to_string())
}

/// Enables audit records at every level, so that a caller who may set the level cannot hide changes.
fn or_audit(level: reload::Layer<EnvFilter, Registry>) -> impl Filter<Registry> + Send + Sync {
    FilterExt::<Registry>::or(level, Targets::new().with_target(AUDIT_TARGET, LevelFilter::INFO))
}

/// Sends audit records to `audit`, and all other lines to `other`.
fn split_audit(
    audit: impl for<'a> MakeWriter<'a> + Send + Sync,
    other: impl for<'a> MakeWriter<'a> + Send + Sync,
) -> impl for<'a> MakeWriter<'a> + Send + Sync {
    MakeWriterExt::with_filter(audit, |line| line.target() == AUDIT_TARGET).or_else(other)
}

impl LogLevel for ReloadableFilter {
    fn directives(&self) -> String {
        self.directives.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, directives: &str) -> Result<(), String> {
        let filter = filter(directives)?;
        let mut present = self.directives.lock().unwrap_or_else(PoisonError::into_inner);
        self.filter.reload(filter).map_err(|error| error.to_string())?;
        directives.clone_into(&mut present);
        Ok(())
    }
}

/// Validates the configured log level.
pub(crate) fn check(config: &TelemetryConfig) -> Result<(), Failure> {
    parse_filter("telemetry.log_level", &config.log_level).map(drop)
}

fn parse_filter(named: &str, directives: &str) -> Result<EnvFilter, Failure> {
    filter(directives).map_err(|error| Failure::new(format!("{named} is not a valid log level: {error}")))
}

/// Sets up logging for the rest of the process. `RUST_LOG`, if set, overrides the configured level.
pub(crate) fn start(config: &Config) -> Result<Logging, Failure> {
    let telemetry = &config.telemetry;
    let (named, directives) = match std::env::var("RUST_LOG") {
        Ok(directives) if !directives.is_empty() => ("RUST_LOG", directives),
        _ => ("telemetry.log_level", telemetry.log_level.clone()),
    };

    let filter = parse_filter(named, &directives)?;
    let (writer, guard) = NonBlockingBuilder::default()
        .lossy(true)
        .buffered_lines_limit(QUEUED_LINES_MAX)
        .thread_name("log-writer")
        .finish(io::stderr());

    let dropped = writer.error_counter();
    let (filter, handle) = reload::Layer::new(filter);
    let filter = or_audit(filter);
    let lines = fmt::layer().with_writer(split_audit(io::stderr, writer));
    let mut layers = vec![match telemetry.log_format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).with_filter(filter).boxed(),
        LogFormat::Json => lines.json().with_filter(filter).boxed(),
    }];

    let traces = if telemetry.otlp_endpoint.is_empty() {
        None
    } else {
        let (layer, export) = crate::traces::start(&TraceSettings {
            endpoint: telemetry.otlp_endpoint.clone(),
            one_in: telemetry.trace_one_in,
            node: config.node.name.clone(),
            version: env!("CARGO_PKG_VERSION"),
        })
        .map_err(|error| Failure::new(error.to_string()))?;

        layers.push(layer.boxed());
        Some(export)
    };

    let subscriber = tracing_subscriber::registry().with(layers);
    subscriber.try_init().map_err(|error| Failure::new(format!("cannot set up logging: {error}")))?;

    let level = Arc::new(ReloadableFilter { directives: Mutex::new(directives), filter: handle });
    Ok(Logging { dropped, level, _writer: guard, _traces: traces })
}

impl Logging {
    /// Returns the handles with which the node changes the log level and reports dropped lines.
    pub(crate) fn log(&self) -> LogHooks {
        LogHooks { health_check: self.dropped_lines_warning(), level: self.level.clone() }
    }

    /// Returns a callback that gives `/readyz` a warning if log lines were dropped recently.
    fn dropped_lines_warning(&self) -> ProcessHealthCheck {
        let dropped = self.dropped.clone();
        let seen: Mutex<(usize, Option<Instant>)> = Mutex::default();
        Box::new(move || {
            let now = dropped.dropped_lines();
            let mut seen = seen.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            if now > seen.0 {
                *seen = (now, Some(Instant::now()));
            }

            let lately = seen.1.is_some_and(|at| at.elapsed() < DROP_WARNING_DURATION);
            lately.then(|| format!("{now} log lines were dropped: standard error is not being read fast enough"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    /// A reader that stands still.
    struct Stuck(std::sync::mpsc::Receiver<()>);

    impl io::Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.0.recv();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// What was written.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A level, and what it filters.
    fn level(directives: &str) -> (Arc<ReloadableFilter>, reload::Layer<EnvFilter, Registry>) {
        let filter = filter(directives).unwrap_or_else(|error| panic!("{error}"));
        let (layer, handle) = reload::Layer::new(filter);
        (Arc::new(ReloadableFilter { directives: Mutex::new(directives.to_owned()), filter: handle }), layer)
    }

    #[test]
    fn the_log_level_changes_at_runtime_and_invalid_input_is_ignored() {
        let (level, layer) = level("info");
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::registry().with(layer).with(fmt::layer().json().with_writer(move || writer.clone()));
        tracing::subscriber::with_default(subscriber, || {
            let say = |wanted: &str| {
                tracing::debug!(wanted, "said");
                tracing::debug!(target: "sled", wanted, "said by a library");
            };
            say("no");
            assert_eq!(level.set("debug"), Ok(()));

            say("yes");
            assert!(level.set("rollcall=loud").is_err());
            assert_eq!(level.directives(), "debug");

            say("still");
            assert_eq!(level.set("warn"), Ok(()));

            say("no more");
        });

        let lines = String::from_utf8(lines.0.lock().unwrap_or_else(PoisonError::into_inner).clone());
        let lines = lines.unwrap_or_else(|error| panic!("{error}"));
        let line =
            |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap_or_else(|error| panic!("{error}"));
        let wanted: Vec<_> = lines.lines().map(|text| line(text)["fields"]["wanted"].clone()).collect();
        assert_eq!(wanted, ["yes", "still"]);
    }

    #[test]
    fn a_mistyped_level_is_refused_and_errors_are_logged_whatever_part_is_named() {
        let (level, layer) = level("rollcall_raft=debug");
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::registry().with(layer).with(fmt::layer().with_writer(move || writer.clone()));
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!("said with a part alone");
            for wrong in ["wran", "", " ", "loud", "rollcall_raft"] {
                assert!(level.set(wrong).is_err(), "{wrong:?}");
                tracing::error!("said after {wrong:?}");
            }
            assert_eq!(level.directives(), "rollcall_raft=debug");
        });

        let lines = lines.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        assert_eq!(lines.iter().filter(|byte| **byte == b'\n').count(), 6);
    }

    #[test]
    fn audit_records_bypass_the_level_and_the_queue_and_stay_on_one_line() {
        let (level, filter) = level("info");
        let outputs = [Lines::default(), Lines::default()];
        let [audit, other] = outputs.clone().map(|lines| move || lines.clone());
        let layer = fmt::layer().with_ansi(false).with_writer(split_audit(audit, other)).with_filter(or_audit(filter));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            for directives in ["off", "debug", "rollcall=error", "rollcall::audit=off"] {
                assert_eq!(level.set(directives), Ok(()));
                tracing::info!(target: AUDIT_TARGET, by = "Zoë\" number=1\n\u{1b}[0m", "audit");
                tracing::debug!("other");
            }
        });

        let [audit, other] = outputs.map(|lines| String::from_utf8(lines.0.lock().unwrap().clone()).unwrap());
        assert_eq!((audit.lines().count(), other.lines().count()), (4, 1));
        assert!(audit.lines().all(|line| line.ends_with(r#"by="Zoë\" number=1\n\u{1b}[0m""#)), "{audit}");
    }

    #[test]
    fn log_lines_over_the_limit_are_dropped_and_reported() {
        let (go_on, stuck) = std::sync::mpsc::channel();
        let (mut writer, guard) =
            NonBlockingBuilder::default().lossy(true).buffered_lines_limit(4).finish(Stuck(stuck));
        let logging =
            Logging { dropped: writer.error_counter(), level: level("info").0, _writer: guard, _traces: None };
        let complaint = logging.dropped_lines_warning();
        assert_eq!(complaint(), None);

        for _ in 0..16 {
            writer.write_all(b"a line\n").unwrap_or_else(|error| panic!("{error}"));
        }
        assert!(complaint().is_some_and(|sentence| sentence.contains("log lines were dropped")));

        drop(go_on);
    }
}
