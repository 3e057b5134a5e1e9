//! One simulated device. It has a retained will, subscribes to its commands, publishes `online`, and then sends numbered
//! messages one at a time. After a reconnect it repeats the number that was not acknowledged.

use super::{
    link::{Link, LinkError, backoff},
    plan::{OFFLINE, ONLINE, Plan},
    records::{DeviceRecord, State, Totals},
};
use rollcall_client::mqtt::{Connect, Publish, Version};
use serde::{Deserialize, Serialize};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, sleep_until},
};

/// A Session Expiry Interval of 18 hours, which outlasts an outage. Only MQTT 5 sends it.
const SESSION_EXPIRY_PROPERTY: [u8; 5] = [0x11, 0, 1, 0, 0];
const REMOVALS_IN_FLIGHT_MAX: usize = 128;
const REMOVAL_ATTEMPTS_MAX: u32 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Phase {
    Connecting,
    Running,
    /// Devices stop publishing and take their final state.
    Checking,
    CleaningUp,
}

/// The state that the devices of one process share.
pub(super) struct Shared {
    plan: Plan,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) totals: RefCell<Totals>,
    removals: Semaphore,
}

impl Shared {
    pub(super) fn new(plan: Plan) -> Shared {
        let phase = watch::Sender::new(Phase::Connecting);
        let removals = Semaphore::new(REMOVALS_IN_FLIGHT_MAX);
        Shared { plan, phase, totals: RefCell::default(), removals }
    }

    fn has_reached(&self, phase: Phase) -> bool {
        *self.phase.borrow() >= phase
    }

    async fn wait_for(&self, phase: Phase) {
        drop(self.phase.subscribe().wait_for(|current| *current >= phase).await);
    }
}

pub(super) struct Device {
    shared: Rc<Shared>,
    number: u32,
    pub(super) record: Rc<Cell<DeviceRecord>>,
    next_message: Instant,
    has_dialed: bool,
    was_online: bool,
}

/// Returns a random time that is `mean` from now on average, so that devices do not act in step.
fn jittered(mean: Duration) -> Instant {
    Instant::now() + rand::random_range(Duration::ZERO..=2 * mean)
}

impl Device {
    pub(super) fn new(shared: Rc<Shared>, number: u32) -> Device {
        shared.totals.borrow_mut().add_device();
        let next_message = Instant::now();
        Device { shared, number, record: Rc::default(), next_message, has_dialed: false, was_online: false }
    }

    pub(super) async fn run(mut self) {
        let shared = Rc::clone(&self.shared);
        let mut link = None;
        tokio::select! {
            () = self.stay_connected(&mut link) => shared.wait_for(Phase::CleaningUp).await,
            () = shared.wait_for(Phase::CleaningUp) => {}
        }

        if let Some(mut link) = link {
            link.disconnect().await;
        }

        let was_never_accepted = !self.has_dialed || (self.record.get().state == State::Rejected && !self.was_online);
        if was_never_accepted || self.remove().await {
            self.set_state(State::Removed);
        }
    }

    async fn stay_connected(&mut self, link: &mut Option<Link>) {
        sleep(self.shared.plan.start_delay(self.number)).await;
        self.has_dialed = true;

        let mut failures = 0;
        loop {
            let result = match Link::open(&self.shared.plan, self.number, self.connect_packet()).await {
                Ok(opened) => self.serve(link.insert(opened)).await,
                Err(error) => Err(error),
            };

            *link = None;
            let is_lost = result.is_err();
            match result {
                Ok(()) => {}
                Err(LinkError::Temporary(name)) => {
                    *self.shared.totals.borrow_mut().errors.entry(name).or_default() += 1
                }
                Err(LinkError::Permanent(reason)) => {
                    let id = self.shared.plan.run.device_id(self.number);
                    self.shared.totals.borrow_mut().first_rejection.get_or_insert(format!("{id}: {reason}"));
                    return self.set_state(State::Rejected);
                }
            }

            if matches!(self.record.get().state, State::Online | State::FinishedOnline) {
                self.shared.totals.borrow_mut().connections_lost += u64::from(is_lost);
                if self.shared.plan.ends_offline(self.number) && self.shared.has_reached(Phase::Running) {
                    return self.set_state(State::FinishedOffline);
                }
                self.set_state(if is_lost { State::Reconnecting } else { State::Connecting });
                failures = 0;
            }

            sleep(backoff(failures)).await;
            failures += 1;
        }
    }

    /// Uses one connection. Returns `Ok` when the device wants to close it.
    async fn serve(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let shared = Rc::clone(&self.shared);
        let plan = &shared.plan;
        if self.was_online && !plan.clean_session && !link.session_present {
            let record = self.record.get();
            self.record.set(DeviceRecord { sessions_lost: record.sessions_lost + 1, ..record });
        }

        link.subscribe(&plan.run.topic("command", self.number)).await?;
        link.publish(self.status(ONLINE)).await?;
        self.record_connect();

        let ends_offline = plan.ends_offline(self.number);
        let churn_at = plan.churn.filter(|_| !ends_offline).map(jittered);
        let keep_alive = Duration::from_secs(plan.keep_alive_s.into());
        while !shared.has_reached(Phase::Checking) {
            let ping_at = link.last_sent + keep_alive;
            let wake_at = self.next_message.min(ping_at).min(churn_at.unwrap_or(ping_at));
            tokio::select! {
                error = link.closed() => return Err(error),
                () = shared.wait_for(Phase::Checking) => break,
                () = sleep_until(wake_at) => {}
            }

            if wake_at == self.next_message {
                self.publish_next(link).await?;
            } else if wake_at == ping_at {
                link.ping().await?;
            } else {
                if rand::random() {
                    link.publish(self.status(OFFLINE)).await?;
                    link.disconnect().await;
                }
                return Ok(());
            }
        }

        if ends_offline {
            return Ok(());
        }

        loop {
            // The first ping shows that the connection is not half-open.
            link.ping().await?;
            self.set_state(State::FinishedOnline);

            let ping_at = link.last_sent + keep_alive;
            tokio::select! {
                error = link.closed() => return Err(error),
                () = sleep_until(ping_at) => {}
            }
        }
    }

    async fn publish_next(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let plan = &self.shared.plan;
        let record = self.record.get();
        let mut payload = vec![0; plan.payload_bytes];
        payload.iter_mut().zip(record.acknowledged.to_be_bytes()).for_each(|(to, byte)| *to = byte);
        link.publish(Publish::new(&plan.run.topic("data", self.number), payload)).await?;

        self.record.set(DeviceRecord { acknowledged: record.acknowledged + 1, ..record });
        self.shared.totals.borrow_mut().acknowledged += 1;
        self.next_message = jittered(plan.interval);
        Ok(())
    }

    /// Deletes the device's session and retained message, and returns true on success.
    async fn remove(&self) -> bool {
        let _permit = self.shared.removals.acquire().await;
        for failures in 0..REMOVAL_ATTEMPTS_MAX {
            let attempt = async {
                // The broker orders an earlier will before this connection's messages if it has a will too.
                let mut link = Link::open(&self.shared.plan, self.number, self.login_with_will("")).await?;
                link.publish(self.status("")).await?;
                link.disconnect().await;
                Ok(())
            };

            match attempt.await {
                Ok(()) => return true,
                Err(LinkError::Permanent(_)) => break,
                Err(LinkError::Temporary(_)) => sleep(backoff(failures)).await,
            }
        }

        false
    }

    fn connect_packet(&self) -> Connect {
        let connect = self.login_with_will(OFFLINE);
        if self.shared.plan.clean_session {
            return connect;
        }
        Connect { clean: false, ..connect.with(&SESSION_EXPIRY_PROPERTY) }
    }

    fn login_with_will(&self, payload: &str) -> Connect {
        let plan = &self.shared.plan;
        let version = if plan.mqtt_5 { Version::V5 } else { Version::V311 };
        let topic = plan.run.topic("status", self.number);
        plan.login(version, &plan.run.device_id(self.number)).will(&topic, payload, 1, true)
    }

    fn status(&self, payload: &str) -> Publish {
        Publish::new(&self.shared.plan.run.topic("status", self.number), payload).retained()
    }

    fn record_connect(&mut self) {
        self.set_state(State::Online);
        let record = self.record.get();
        self.record.set(DeviceRecord { connects: record.connects + 1, ..record });
        let mut totals = self.shared.totals.borrow_mut();
        totals.connects += 1;
        totals.started += u32::from(!self.was_online);
        self.was_online = true;
    }

    fn set_state(&self, state: State) {
        let before = self.record.replace(DeviceRecord { state, ..self.record.get() });
        self.shared.totals.borrow_mut().record_transition(before.state, state);
    }
}
