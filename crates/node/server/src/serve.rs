//! `rollcall server`: loads the configuration and runs one node until it has drained.

mod systemd;

use crate::{cli::ServerArguments, signals::StopRequests, telemetry};
use rollcall_commands::config_file;
use rollcall_config::LoadedConfig;
use rollcall_node::{LogHooks, Node, ShutdownOutcome, StartError};
use rollcall_platform::{kernel, open_files};
use rollcall_terminal::failure::Failure;
use std::{env, future::Future, os::unix::process::CommandExt as _, process::Command};
use tokio::sync::oneshot;

/// Runs a node until it receives a stop request. The first request drains the node; a second one stops it immediately.
pub(crate) fn run(arguments: &ServerArguments) -> Result<(), Failure> {
    // Read the path at startup: after the executable is replaced, the OS reports the path of a deleted file.
    let program = env::current_exe();
    match run_once(arguments)? {
        ShutdownOutcome::Exit => Ok(()),
        // Restart with `exec`, which needs no supervisor and keeps the process id.
        ShutdownOutcome::Restart => {
            let error =
                program.map_or_else(|error| error, |program| Command::new(program).args(env::args_os().skip(1)).exec());
            Err(Failure::io("the disk has room again, but the node cannot restart itself", &error))
        }
    }
}

fn run_once(arguments: &ServerArguments) -> Result<ShutdownOutcome, Failure> {
    let loaded = config_file::load(arguments.config.as_deref())?;
    let logging = telemetry::start(&loaded.config)?;

    for warning in &loaded.warnings {
        tracing::warn!(warning, "configuration");
    }

    if !kernel::is_linux() {
        tracing::warn!("using the portable fallbacks instead of Linux interfaces; they are for development only");
    }

    match open_files::raise_limit() {
        Some(files) => tracing::info!(files, "maximum number of open files"),
        None => tracing::info!("the number of open files is unlimited"),
    }

    // Set the default for TLS configurations that specify no crypto provider. An error means that a default is already
    // set.
    #[expect(deprecated, reason = "TLS uses ring, which has no post-quantum key exchange")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(replication_threads())
        .enable_all()
        .thread_name("rollcall")
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;

    runtime.block_on(serve(loaded, logging.log(), arguments.stop_with_stdin))
}

/// Returns the number of threads for replication, which is half the number of cores. The HTTP and MQTT listeners have
/// their own threads, and fewer threads form larger batches. On two cores, one thread serves about 17% more queries
/// than two threads.
fn replication_threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2)
}

async fn serve(config: LoadedConfig, log: LogHooks, stop_with_stdin: bool) -> Result<ShutdownOutcome, Failure> {
    let mut stops =
        StopRequests::listen(stop_with_stdin).map_err(|error| Failure::io("cannot listen for signals", &error))?;
    let (stop, stopped) = oneshot::channel::<()>();
    let node = run_node(config, log, async move {
        let _ = stopped.await;
    });
    tokio::pin!(node);

    tokio::select! {
        ended = &mut node => return ended,
        request = stops.next() => {
            tracing::info!(request, "stopping");
            systemd::report_stopping();
            let _ = stop.send(());
        }
    }

    tokio::select! {
        ended = &mut node => ended.map(|_| ShutdownOutcome::Exit).inspect(|_| tracing::info!("stopped")),
        request = stops.next() => Err(Failure::new(format!("stopped by a second {request} before the drain finished"))),
    }
}

/// Starts a node and runs it until it stops. No other function in this crate starts a node.
async fn run_node(
    config: LoadedConfig,
    log: LogHooks,
    shutdown: impl Future<Output = ()>,
) -> Result<ShutdownOutcome, Failure> {
    let failed = |error: StartError| Failure::new(error.to_string());
    let node = Node::start(config, log).await.map_err(failed)?;
    let mut reporter = tokio::task::JoinSet::new();
    reporter.spawn(systemd::report_readiness(node.readiness_probe()));

    let shutdown = async move {
        shutdown.await;
        // Keep "draining" as the last status.
        drop(reporter);
    };

    node.run_until_stopped(shutdown).await.map_err(failed)
}
