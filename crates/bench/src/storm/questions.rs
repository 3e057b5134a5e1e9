//! Sends status queries at a fixed rate during a reconnect storm, cycling through the client ids.

use crate::{
    arguments::{BenchStormArguments, Method},
    ids::IdSpace,
    pace::{PreciseTimer, Schedule},
    request::{RequestTemplate, Wanted},
    tally::Said,
};
use rollcall_client::http::{ExchangeError, HttpConnection, PlainUrl, basic};
use rollcall_terminal::failure::Failure;
use std::{
    net::SocketAddr,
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

/// On a busy machine a query may start this late without counting as never sent.
const ABOUT_TO_START: Duration = Duration::from_millis(20);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The timing and outcome of one status query.
#[derive(Clone, Copy, Debug)]
pub(super) struct Question {
    pub(super) due: Instant,
    /// Time from the query's scheduled start to its completion.
    pub(super) latency: Duration,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// HTTP 200 with `true` or `false` in the body.
    Online(bool),
    /// An HTTP status other than 200.
    Refused(u16),
    /// The query received no response, or the body contained neither `true` nor `false`.
    Failed(&'static str),
}

struct Target {
    address: SocketAddr,
    template: RequestTemplate,
}

/// Owns the tasks that send status queries. Dropping it aborts them.
pub(super) struct Questions {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<Vec<Question>, Failure>>,
    stop: watch::Sender<bool>,
}

struct Shared {
    targets: Vec<Target>,
    ids: IdSpace,
    schedule: Schedule,
    next: AtomicU64,
    offline: Mutex<Offline>,
    /// Notified when the number of offline clients changes. Only one task waits on it.
    moved: Notify,
}

/// The clients whose latest status query returned `false`.
struct Offline {
    by_place: Vec<bool>,
    count: u64,
}

impl Questions {
    /// Starts querying the status of the first `count` client ids.
    pub(super) async fn start(arguments: &BenchStormArguments, count: u64) -> Result<Questions, Failure> {
        let device = &arguments.device;
        let authorization = device.username.as_ref().map(|u| basic(u, device.password.as_deref().unwrap_or_default()));
        let wanted = Wanted {
            method: Method::Get,
            path: &arguments.path_template,
            body: None,
            authorization: authorization.as_deref(),
        };
        let mut targets = Vec::with_capacity(arguments.status_url.len());
        for url in &arguments.status_url {
            let url = PlainUrl::parse(url)?;
            targets.push(Target { address: url.resolve().await?, template: RequestTemplate::new(&url, wanted)? });
        }
        let shared = Arc::new(Shared {
            targets,
            ids: IdSpace::new(&arguments.ids, count),
            schedule: Schedule::new(Instant::now(), arguments.status_rate),
            next: AtomicU64::new(0),
            offline: Mutex::new(Offline {
                by_place: vec![false; usize::try_from(count).unwrap_or(usize::MAX)],
                count: 0,
            }),
            moved: Notify::new(),
        });
        let (stop, stopped) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for number in 0..arguments.status_connections {
            tasks.spawn(ask(Arc::clone(&shared), number, stopped.clone()));
        }
        Ok(Questions { shared, tasks, stop })
    }

    /// Returns the number of clients that were offline at their latest query.
    pub(super) fn offline(&self) -> u64 {
        self.shared.offline.lock().unwrap_or_else(PoisonError::into_inner).count
    }

    /// Waits until the number of offline clients changes.
    pub(super) async fn moved(&self) {
        self.shared.moved.notified().await;
    }

    /// Stops polling, waits for responses in flight, and returns all queries sorted by scheduled time.
    pub(super) async fn finish(mut self) -> Result<Vec<Question>, Failure> {
        let end = Instant::now();
        // The send fails only if all tasks have already exited.
        let _ = self.stop.send(true);
        let mut questions = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            questions.extend(ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??);
        }
        // A scheduled query that was never sent waited at least until the end. Omitting it would hide the worst part of
        // a stall.
        questions.extend(self.shared.schedule.untaken(end).filter_map(|due| not_started(due, end)));
        questions.sort_by_key(|question| question.due);
        Ok(questions)
    }
}

/// Returns a failure record for a scheduled query that was never sent, or `None` if it is late by at most
/// `ABOUT_TO_START`.
fn not_started(due: Instant, end: Instant) -> Option<Question> {
    let latency = end.saturating_duration_since(due);
    (latency > ABOUT_TO_START).then_some(Question { due, latency, outcome: Outcome::Failed("not_started") })
}

/// Sends scheduled queries on one connection until `stopped` is set.
async fn ask(shared: Arc<Shared>, number: u32, mut stopped: watch::Receiver<bool>) -> Result<Vec<Question>, Failure> {
    let target = &shared.targets[number as usize % shared.targets.len()];
    let timer = PreciseTimer::new()?;
    let mut connection = None;
    let (mut request, mut scratch, mut questions) = (Vec::with_capacity(512), Vec::new(), Vec::new());
    loop {
        let due = shared.schedule.take();
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => {
                questions.extend(not_started(due, Instant::now()));
                return Ok(questions);
            }
            slept = timer.sleep_until(due) => slept?,
        }
        let place = shared.next.fetch_add(1, Relaxed) % shared.ids.count();
        target.template.write(&shared.ids, place, &mut request, &mut scratch);
        let outcome = exchange(&mut connection, target.address, &request).await;
        questions.push(Question { due, latency: due.elapsed(), outcome });
        if let Outcome::Online(online) = outcome {
            shared.saw(place, online);
        }
    }
}

async fn exchange(connection: &mut Option<HttpConnection>, address: SocketAddr, request: &[u8]) -> Outcome {
    let deadline = Instant::now() + ANSWER_WITHIN;
    let answered = async {
        let link = match connection.take().filter(HttpConnection::is_usable) {
            Some(link) => connection.insert(link),
            None => connection.insert(HttpConnection::open(address, deadline).await?),
        };
        let response = link.exchange(request, deadline).await?;
        Ok::<_, ExchangeError>((response.status, Said::by(response.body)))
    };
    match answered.await {
        Ok((200, Said::True)) => Outcome::Online(true),
        Ok((200, Said::False)) => Outcome::Online(false),
        Ok((200, Said::Other)) => Outcome::Failed("no_status"),
        Ok((status, _)) => Outcome::Refused(status),
        Err(error) => Outcome::Failed(error.name()),
    }
}

impl Shared {
    fn saw(&self, place: u64, online: bool) {
        let mut offline = self.offline.lock().unwrap_or_else(PoisonError::into_inner);
        let Offline { by_place, count } = &mut *offline;
        let Some(was) = usize::try_from(place).ok().and_then(|place| by_place.get_mut(place)) else { return };
        if *was == online {
            *was = !online;
            *count = if online { *count - 1 } else { *count + 1 };
            self.moved.notify_one();
        }
    }
}
