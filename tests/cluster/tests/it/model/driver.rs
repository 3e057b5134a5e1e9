//! Runs a plan against a cluster, and feeds the history to the reference model.

use super::client::{Client, Command};
use super::history::{Counters, Event};
use super::operator::{Operator, STEP_TIMEOUT};
use super::plan::{Acks, Action, CLIENTS, ClientId, Operation, Plan, name};
use super::reference::Model;
use super::shared::{Shared, pause};
use super::violation::{Rule, Violations};
use rollcall_test_cluster::ending::StopsThreads;
use rollcall_test_cluster::{Cluster, deadline};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// A message counts as missing once no client has seen anything for this long. A slow cluster that makes progress never fails.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same in a run that has already failed.
const SILENCE_TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// Bounds a checkpoint in which events never stop, such as endless redeliveries.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(300);
/// The model and the cluster are consulted after this much silence, to leave them the processors.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Publishers without an answer for this long are blocked. That is legal while a consumer is stalled.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(3);
/// How long queue lengths stay the same before [`Operation::Idle`] ends. It exceeds the message expiry.
const IDLE_TIME: Duration = Duration::from_millis(1_200);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Outcome {
    pub(super) violations: Violations,
    pub(super) history: Vec<Event>,
    /// When each operation began, for those that did.
    pub(super) started: Vec<Duration>,
}

/// Continues after a violation, so that the outcome has all of them. Only an operation that does not finish ends the run.
pub(super) fn run(cluster: &mut Cluster, plan: &Plan) -> Outcome {
    let shared = &Shared::default();
    let began = Instant::now();
    let mut started = Vec::new();
    let violations = std::thread::scope(|scope| {
        let _stops = StopsThreads::by(|| shared.stopped.store(true, SeqCst));
        let spawn = |id| {
            let (commands, inbox) = sync_channel(1);
            let (confirm, done) = sync_channel(1);
            scope.spawn(move || Client::new(id, shared).run(&inbox, &confirm));
            Handle { commands, done, acks: Acks::Prompt }
        };

        let operator = Operator::new(cluster, shared);
        let clients = (0..CLIENTS.len()).map(spawn).collect();
        let mut driver = Driver { shared, operator, clients, model: Model::new(plan.queue_full) };
        let finished = catch_unwind(AssertUnwindSafe(|| {
            (0..CLIENTS.len()).for_each(|client| driver.command(client, Command::GoOnline));
            for (index, operation) in plan.operations.iter().enumerate() {
                started.push(began.elapsed());
                shared.history.record(Event::Operation(index));
                driver.execute(operation);
            }
        }));

        driver.update_model();
        if let Err(panic) = finished {
            let detail = || panic.downcast_ref::<String>().cloned().unwrap_or_default();
            driver.model.violations.add(Rule::NoProgress, "the last operation".to_owned(), detail);
        }

        driver.model.violations
    });

    Outcome { violations, history: shared.history.since(0), started }
}

struct Handle {
    commands: SyncSender<Command>,
    done: Receiver<()>,
    acks: Acks,
}

struct Driver<'a> {
    shared: &'a Shared,
    operator: Operator<'a>,
    clients: Vec<Handle>,
    model: Model,
}

impl Driver<'_> {
    fn execute(&mut self, operation: &Operation) {
        match *operation {
            Operation::Client(client, ref action) => self.command(client, Command::Act(action.clone())),
            Operation::AwaitPublishers => self.await_publishers(),
            Operation::Idle => self.idle(),
            Operation::Pause { millis } => pause(Duration::from_millis(millis)),
            Operation::Deny(topic) => self.operator.deny(topic),
            Operation::RecreateUser => self.operator.recreate_user(),
            Operation::Restart { node, kill, queue_limit } => self.operator.restart(node, kill, queue_limit),
            Operation::Join => self.operator.join(),
            Operation::Leave { node } => self.operator.leave(node),
            Operation::Checkpoint => self.checkpoint(),
        }
    }

    fn command(&mut self, client: ClientId, command: Command) {
        let handle = &mut self.clients[client];
        if let Command::Act(Action::Acknowledge(acks)) = command {
            handle.acks = acks;
        }
        let is_done = handle.commands.send(command).is_ok() && handle.done.recv_timeout(STEP_TIMEOUT).is_ok();
        let refusal = &self.shared.last_refusal;
        assert!(is_done, "{} got no answer; the last failed CONNECT: {}", name(client), refusal.lock().unwrap());
    }

    fn await_publishers(&self) {
        let mut answers = 0;
        let mut answered = Instant::now();
        while unfinished(self.shared) > 0 && answered.elapsed() < BLOCKED_TIMEOUT {
            deadline::pause();
            let latest = self.shared.answers.load(SeqCst);
            if latest != answers {
                answers = latest;
                answered = Instant::now();
            }
        }
    }

    fn idle(&mut self) {
        let began = Instant::now();
        let mut lengths = None;
        while began.elapsed() < IDLE_TIMEOUT {
            let latest = self.operator.observe().ok().map(|(lengths, _)| lengths);
            if latest.is_some() && latest == lengths {
                return;
            }
            lengths = latest;
            pause(IDLE_TIME);
        }
    }

    fn checkpoint(&mut self) {
        let mut withholding = Vec::new();
        for client in 0..CLIENTS.len() {
            self.command(client, Command::GoOnline);
            match self.clients[client].acks {
                Acks::Prompt => {}
                Acks::AllButOne => withholding.push(client),
                Acks::Late | Acks::Stalled => self.command(client, Command::Act(Action::Acknowledge(Acks::Prompt))),
            }
        }

        // A persistent session keeps the messages of a suspended subscription, so its queue drains only after this.
        self.operator.lift_denial();

        // What is missing now and arrives after the last acknowledgement was held up by it.
        let mut held_up = Violations::default();

        if !withholding.is_empty() {
            self.await_silence(|driver| {
                held_up = driver.model.account(&Counters::default());
                unfinished(driver.shared) == 0 && held_up.counts().all(|(rule, ..)| rule != Rule::Lost)
            });
        }

        for client in &withholding {
            self.command(*client, Command::Act(Action::Acknowledge(Acks::Prompt)));
        }

        let counters = self.drain();
        let remaining = self.model.account(&counters);
        for (_, subject, count) in held_up.counts().filter(|(rule, ..)| *rule == Rule::Lost) {
            let lost = remaining.counts().find(|(rule, other, _)| (*rule, *other) == (Rule::Lost, subject));
            let late = count.saturating_sub(lost.map_or(0, |(.., count)| count));
            if late > 0 {
                let detail = || format!("{late} messages arrived only after clients {withholding:?} acknowledged all");
                self.model.violations.add(Rule::Stalled, subject.to_owned(), detail);
            }
        }

        self.shared.history.record(Event::Checkpoint(counters));
        self.update_model();
    }

    /// Waits until the inboxes are empty and the model is satisfied, or nothing happens any more.
    fn drain(&mut self) -> Counters {
        let mut observed = Err("nothing was observed".to_owned());
        self.await_silence(|driver| {
            let is_published = unfinished(driver.shared) == 0;
            observed = driver.operator.observe().and_then(|(lengths, counters)| {
                if is_published && lengths.iter().all(|length| *length == 0) {
                    return Ok(counters);
                }
                Err(format!("inbox lengths are {lengths:?}, and unfinished publishes {:?}", driver.shared.unfinished))
            });

            observed.as_ref().is_ok_and(|counters| driver.model.account(counters).is_empty())
        });

        observed.unwrap_or_else(|error| panic!("the queues do not drain: {error}"))
    }

    /// Waits until the condition holds while the history does not grow, or until a timeout.
    fn await_silence(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        let timeout = if self.model.violations.is_empty() { SILENCE_TIMEOUT } else { SILENCE_TIMEOUT_AFTER_FAILURE };
        let began = Instant::now();
        let mut last_event = began;
        let mut last_check = began;
        while began.elapsed() < CHECKPOINT_TIMEOUT {
            deadline::pause();
            if self.update_model() {
                last_event = Instant::now();
                last_check = Instant::now();
            } else if last_check.elapsed() >= CHECK_INTERVAL.max(last_event.elapsed() / 4) {
                let is_last = last_event.elapsed() >= timeout;
                if (is_done(self) || is_last) && self.shared.history.since(self.model.now).is_empty() {
                    return;
                }
                last_check = Instant::now();
            }
        }

        panic!("the clients are still busy after {CHECKPOINT_TIMEOUT:?}");
    }

    /// Returns whether there were new events.
    fn update_model(&mut self) -> bool {
        let events = self.shared.history.since(self.model.now);
        let has_grown = !events.is_empty();
        events.into_iter().for_each(|event| self.model.apply(event));
        has_grown
    }
}

fn unfinished(shared: &Shared) -> usize {
    shared.unfinished.iter().map(|count| count.load(SeqCst)).sum()
}
