//! Takes the devices through the phases of a run, and prints the progress.

use super::{
    backend::Backend,
    cluster::query_status,
    device::Phase,
    interrupts::Interrupts,
    outages::Outages,
    plan::Plan,
    records::{State, Totals},
    report::Report,
    retained::read_retained,
    verdict::Verdict,
    workers::Workers,
};
use crate::api::Api;
use crate::{latency::round, report::format_counts};
use rollcall_terminal::{failure::Failure, output::print_stderr};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Also the resolution of recovery times.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A check is followed by a pause of this multiple of its duration, so that checks add little load.
const CHECK_PAUSE_FACTOR: u32 = 3;
/// The final check and the cleanup stop waiting after this time without progress.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Coordinator<'a> {
    plan: &'a Plan,
    backend: &'a Backend,
    interrupts: &'a mut Interrupts,
    workers: Workers,
    totals: Totals,
    outages: Outages,
    started: Instant,
    last_progress: Instant,
}

impl<'a> Coordinator<'a> {
    pub(super) fn new(plan: &'a Plan, backend: &'a Backend, interrupts: &'a mut Interrupts, workers: Workers) -> Self {
        let totals = Totals::default();
        let outages = Outages::default();
        let started = Instant::now();
        Coordinator { plan, backend, interrupts, workers, totals, outages, started, last_progress: started }
    }

    pub(super) async fn run(
        &mut self,
        status: &mut Api,
        duration: Duration,
        timeout: Duration,
    ) -> Result<Report, Failure> {
        let connect_s = self.connect(timeout).await?;
        if let Some(seconds) = connect_s {
            print_stderr(format_args!("all devices connected in {seconds:.1} s; kill or restart nodes now"));
            let end = Instant::now() + duration;
            while Instant::now() < end && self.pause().await.is_ok() {
                self.poll(Phase::Running).await?;
            }
        }

        print_stderr("checking the status and the messages of every device");

        let check_started = Instant::now();
        let verdict = self.check(status, check_started + timeout).await?;
        let mut failures = verdict.failures();
        failures.extend(self.backend.backlog_warning().filter(|_| verdict.has_missing_messages()));
        failures.extend(connect_s.is_none().then(|| "not all devices connected within --timeout".to_owned()));
        failures.extend(self.totals.first_rejection.clone());

        Ok(Report {
            bench: "fleet",
            run: self.plan.run.clone(),
            passed: failures.is_empty(),
            failures,
            devices: self.plan.devices,
            connect_s,
            check_s: round(check_started.elapsed().as_secs_f64()),
            connects: self.totals.connects,
            backend_reconnects: self.backend.reconnects.get(),
            errors: self.totals.errors.clone(),
            outages: self.outages.list(),
            verdict,
        })
    }

    /// Returns the seconds until all devices had connected, or `None` after the timeout.
    async fn connect(&mut self, timeout: Duration) -> Result<Option<f64>, Failure> {
        while self.started.elapsed() < self.plan.start_delay(self.plan.devices) + timeout {
            self.pause().await?;
            self.poll(Phase::Connecting).await?;

            if let Some(rejection) = &self.totals.first_rejection {
                return Err(Failure::new(format!("{rejection}; `rollcall rejections` shows the cause")));
            }

            if self.totals.started == self.plan.devices && self.totals.count(&[State::Reconnecting]) == 0 {
                self.poll(Phase::Running).await?;
                return Ok(Some(round(self.started.elapsed().as_secs_f64())));
            }
        }

        Ok(None)
    }

    /// Repeats the check until it passes, because wills and queued messages may still be in flight.
    async fn check(&mut self, status: &mut Api, deadline: Instant) -> Result<Verdict, Failure> {
        let mut next_check = Instant::now();
        let mut settled_since = Instant::now();
        loop {
            self.poll(Phase::Checking).await?;

            let now = Instant::now();
            let finished = self.totals.count(&[State::FinishedOnline, State::FinishedOffline, State::Rejected]);
            let is_settled = finished == self.plan.devices;
            if !is_settled {
                settled_since = now;
            }

            let idle = settled_since.elapsed().min(self.backend.last_activity.get().elapsed());
            let is_last = now >= deadline || idle >= IDLE_TIMEOUT;
            if is_last || (is_settled && now >= next_check) {
                let verdict = self.check_once(status).await?;
                if is_last || verdict.failures().is_empty() {
                    return Ok(verdict);
                }
                next_check = Instant::now() + CHECK_PAUSE_FACTOR * now.elapsed();
            }

            self.pause().await?;
        }
    }

    async fn check_once(&mut self, status: &mut Api) -> Result<Verdict, Failure> {
        let before = self.workers.records().await?;
        let queried = self.interrupts.guard(query_status(status, &self.plan.run, self.plan.devices)).await?;
        let queried = queried.inspect_err(|failure| failure.messages().iter().for_each(print_stderr));
        let retained = self.interrupts.guard(read_retained(self.plan)).await?;
        for (device, observed) in self.backend.observed.borrow_mut().iter_mut().enumerate() {
            observed.retained = retained.get(device).copied().flatten();
            observed.retained_unavailable = retained.is_empty();
        }

        let after = self.workers.records().await?;
        let records: Vec<_> =
            after.into_iter().zip(before).map(|(after, before)| after.compared_with(before)).collect();
        Ok(Verdict::new(&records, &self.backend.observed.borrow(), &queried.unwrap_or_default()))
    }

    /// Deletes the sessions and retained messages over MQTT, which needs no role and writes no audit records.
    pub(super) async fn remove_clients(&mut self) -> Result<(), Failure> {
        // The backend goes first, so that the devices' last messages are not queued for it.
        let is_backend_deleted = self.interrupts.guard(self.backend.try_delete_session()).await?;
        let devices = self.remove_devices().await?;
        let mut left = Vec::new();
        if devices > 0 {
            left.push(format!("{devices} devices could not delete their sessions and retained messages"));
        }

        // A full node accepts the backend only after the devices have disconnected.
        if !is_backend_deleted && let Err(failure) = self.interrupts.guard(self.backend.delete_session()).await? {
            let id = self.plan.run.backend_id();
            let cause = failure.messages().join("; ");
            left.push(format!("cannot delete the session {id}: {cause}"));
        }

        if left.is_empty() { Ok(()) } else { Err(Failure::from_messages(left)) }
    }

    /// Returns the number of devices that could not delete their data.
    async fn remove_devices(&mut self) -> Result<u32, Failure> {
        let mut remaining_before = self.plan.devices;
        let mut last_change = Instant::now();
        loop {
            let remaining = self.plan.devices - self.workers.poll(Phase::CleaningUp).await?.count(&[State::Removed]);
            if remaining == 0 {
                return Ok(0);
            } else if remaining < remaining_before {
                remaining_before = remaining;
                last_change = Instant::now();
            } else if last_change.elapsed() >= IDLE_TIMEOUT {
                return Ok(remaining);
            }

            if self.is_progress_due() {
                print_stderr(format_args!("{remaining} sessions left to delete"));
            }

            self.pause().await?;
        }
    }

    /// Fails if a signal arrives.
    async fn pause(&mut self) -> Result<(), Failure> {
        self.interrupts.guard(sleep(POLL_INTERVAL)).await
    }

    async fn poll(&mut self, phase: Phase) -> Result<(), Failure> {
        self.totals = self.workers.poll(phase).await?;

        let now_s = self.started.elapsed().as_secs_f64();
        let reconnecting = self.totals.count(&[State::Reconnecting]);
        if let Some(outage) = self.outages.sample(now_s, self.totals.connections_lost, reconnecting) {
            print_stderr(outage.to_text());
        }

        if self.is_progress_due() {
            let line = format!(
                "{now_s:>5.0} s  online: {}  reconnecting: {reconnecting}  acknowledged: {}  received: {}  {}",
                self.totals.count(&[State::Online, State::FinishedOnline]),
                self.totals.acknowledged,
                self.backend.received.get(),
                format_counts(&self.totals.errors)
            );
            print_stderr(line.trim_end());
        }

        Ok(())
    }

    fn is_progress_due(&mut self) -> bool {
        let is_due = self.last_progress.elapsed() >= PROGRESS_INTERVAL;
        if is_due {
            self.last_progress = Instant::now();
        }
        is_due
    }
}
