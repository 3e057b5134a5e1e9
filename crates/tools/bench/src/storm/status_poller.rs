//! Sends status queries at a fixed rate during a reconnect storm, cycling through the client ids.

use crate::{
    arguments::{BenchStormArguments, Method},
    ids::IdSpace,
    pace::{PreciseTimer, Schedule},
    request::{RequestSpec, RequestTemplate},
    tally::BodyStatus,
    target::Server,
};
use rollcall_client::http::{ExchangeError, HttpConnection, HttpUrl, basic};
use rollcall_terminal::failure::Failure;
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};

/// A query that is at most this late when polling stops is not counted as unsent. This allows for a busy machine.
const START_TOLERANCE: Duration = Duration::from_millis(20);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The timing and outcome of one status query.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueryRecord {
    pub(super) scheduled_at: Instant,
    /// Time from the query's scheduled start to its completion.
    pub(super) latency: Duration,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// HTTP 200 with `true` or `false` in the body.
    Online(bool),
    /// An HTTP status other than 200.
    HttpError(u16),
    /// The query received no response, or the body contained neither `true` nor `false`.
    Failed(&'static str),
}

struct Target {
    server: Server,
    template: RequestTemplate,
}

/// Owns the tasks that send status queries. Dropping it aborts them.
pub(super) struct StatusPoller {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<Vec<QueryRecord>, Failure>>,
    stop: watch::Sender<bool>,
}

struct Shared {
    targets: Vec<Target>,
    ids: IdSpace,
    schedule: Schedule,
    next: AtomicU64,
    offline: Mutex<OfflineClients>,
    /// Notified when the number of offline clients changes. Only one task waits on it.
    count_changed: Notify,
}

/// The clients whose latest status query returned `false`.
struct OfflineClients {
    by_index: Vec<bool>,
    count: u64,
}

impl StatusPoller {
    /// Starts querying the status of the first `count` client ids.
    pub(super) async fn start(arguments: &BenchStormArguments, count: u64) -> Result<StatusPoller, Failure> {
        let device = &arguments.device;
        let authorization = device.username.as_ref().map(|u| basic(u, device.password.as_deref().unwrap_or_default()));
        let wanted = RequestSpec {
            method: Method::Get,
            path: &arguments.path_template,
            body: None,
            authorization: authorization.as_deref(),
        };

        let mut targets = Vec::with_capacity(arguments.status_url.len());
        for url in &arguments.status_url {
            let url = HttpUrl::parse(url)?;
            targets.push(Target {
                server: Server::http(&url, &arguments.tls).await?,
                template: RequestTemplate::new(&url, wanted)?,
            });
        }

        let shared = Arc::new(Shared {
            targets,
            ids: IdSpace::new(&arguments.ids, count),
            schedule: Schedule::new(Instant::now(), arguments.status_rate),
            next: AtomicU64::new(0),
            offline: Mutex::new(OfflineClients {
                by_index: vec![false; usize::try_from(count).unwrap_or(usize::MAX)],
                count: 0,
            }),
            count_changed: Notify::new(),
        });

        let (stop, stopped) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for number in 0..arguments.status_connections {
            tasks.spawn(run_connection(Arc::clone(&shared), number, stopped.clone()));
        }

        Ok(StatusPoller { shared, tasks, stop })
    }

    /// Returns the number of clients that were offline at their latest query.
    pub(super) fn offline_count(&self) -> u64 {
        self.shared.offline.lock().unwrap_or_else(PoisonError::into_inner).count
    }

    /// Waits until the number of offline clients changes.
    pub(super) async fn wait_for_change(&self) {
        self.shared.count_changed.notified().await;
    }

    /// Stops polling, waits for responses in flight, and returns all queries sorted by scheduled time.
    pub(super) async fn finish(mut self) -> Result<Vec<QueryRecord>, Failure> {
        let end = Instant::now();

        // The send fails only if all tasks have already exited.
        let _ = self.stop.send(true);
        let mut questions = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            questions.extend(ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??);
        }

        // Record each scheduled query that was never sent as having waited until polling stopped. Omitting it would
        // hide the worst part of a server stall.
        questions.extend(self.shared.schedule.remaining_slots(end).filter_map(|due| unsent_query(due, end)));
        questions.sort_by_key(|query| query.scheduled_at);
        Ok(questions)
    }
}

/// Returns a failure record for a scheduled query that was never sent, or `None` if it is late by at most
/// `START_TOLERANCE`.
fn unsent_query(scheduled_at: Instant, end: Instant) -> Option<QueryRecord> {
    let latency = end.saturating_duration_since(scheduled_at);
    (latency > START_TOLERANCE).then_some(QueryRecord {
        scheduled_at,
        latency,
        outcome: Outcome::Failed("not_started"),
    })
}

/// Sends scheduled queries on one connection until `stopped` is set.
async fn run_connection(
    shared: Arc<Shared>,
    number: u32,
    mut stopped: watch::Receiver<bool>,
) -> Result<Vec<QueryRecord>, Failure> {
    let target = &shared.targets[number as usize % shared.targets.len()];
    let timer = PreciseTimer::new()?;
    let mut connection = None;

    let mut request = Vec::with_capacity(512);
    let mut scratch = Vec::new();
    let mut questions = Vec::new();
    loop {
        let scheduled_at = shared.schedule.take_slot();
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => {
                questions.extend(unsent_query(scheduled_at, Instant::now()));
                return Ok(questions);
            }
            slept = timer.sleep_until(scheduled_at) => slept?,
        }

        let place = shared.next.fetch_add(1, Relaxed) % shared.ids.count();
        target.template.render(&shared.ids, place, &mut request, &mut scratch);

        let outcome = send_query(&mut connection, &target.server, &request).await;
        questions.push(QueryRecord { scheduled_at, latency: scheduled_at.elapsed(), outcome });
        if let Outcome::Online(online) = outcome {
            shared.record_status(place, online);
        }
    }
}

async fn send_query(connection: &mut Option<HttpConnection>, server: &Server, request: &[u8]) -> Outcome {
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    let answered = async {
        let link = match connection.take().filter(HttpConnection::is_usable) {
            Some(link) => connection.insert(link),
            None => connection.insert(HttpConnection::open(server.endpoint(), deadline).await?),
        };
        let response = link.exchange(request, deadline).await?;
        Ok::<_, ExchangeError>((response.status, BodyStatus::from_body(response.body)))
    };

    match answered.await {
        Ok((200, BodyStatus::True)) => Outcome::Online(true),
        Ok((200, BodyStatus::False)) => Outcome::Online(false),
        Ok((200, BodyStatus::Other)) => Outcome::Failed("no_status"),
        Ok((status, _)) => Outcome::HttpError(status),
        Err(error) => Outcome::Failed(error.name()),
    }
}

impl Shared {
    fn record_status(&self, place: u64, online: bool) {
        let mut offline = self.offline.lock().unwrap_or_else(PoisonError::into_inner);
        let OfflineClients { by_index, count } = &mut *offline;
        let Some(was) = usize::try_from(place).ok().and_then(|place| by_index.get_mut(place)) else { return };
        if *was == online {
            *was = !online;
            *count = if online { *count - 1 } else { *count + 1 };
            self.count_changed.notify_one();
        }
    }
}
