//! What the devices know about themselves, individually and in total.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    /// Before the first connection, or after a planned disconnect.
    #[default]
    Connecting,
    /// Connected and subscribed, and the `online` message is acknowledged.
    Online,
    /// After losing a connection.
    Reconnecting,
    /// Online, with nothing left to send.
    FinishedOnline,
    /// Permanently disconnected, as planned.
    FinishedOffline,
    /// Stopped by a permanent error.
    Rejected,
    /// Its session and retained message are deleted.
    Removed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeviceRecord {
    pub(super) state: State,
    /// All message numbers below this one are acknowledged.
    pub(super) acknowledged: u64,
    /// Reconnects that did not find the persistent session.
    pub(super) sessions_lost: u32,
    pub(super) connects: u64,
}

impl DeviceRecord {
    /// Marks the device as reconnecting if its connection has changed since `before`. A status that was read in between
    /// can have either value.
    pub(super) fn compared_with(self, before: DeviceRecord) -> DeviceRecord {
        let went_offline = self.state == State::FinishedOffline && before.state != State::FinishedOffline;
        if went_offline || self.connects != before.connects {
            return DeviceRecord { state: State::Reconnecting, ..self };
        }
        self
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    by_state: [u32; State::Removed as usize + 1],
    /// Devices that have been online at least once.
    pub(super) started: u32,
    pub(super) connects: u64,
    /// Connections that ended against the device's intention.
    pub(super) connections_lost: u64,
    pub(super) acknowledged: u64,
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) first_rejection: Option<String>,
}

impl Totals {
    pub(super) fn add_device(&mut self) {
        self.by_state[State::default() as usize] += 1;
    }

    pub(super) fn record_transition(&mut self, from: State, to: State) {
        self.by_state[from as usize] -= 1;
        self.by_state[to as usize] += 1;
    }

    pub(super) fn count(&self, states: &[State]) -> u32 {
        states.iter().map(|state| self.by_state[*state as usize]).sum()
    }

    pub(super) fn merge(&mut self, other: Totals) {
        self.by_state.iter_mut().zip(other.by_state).for_each(|(sum, count)| *sum += count);
        self.started += other.started;
        self.connects += other.connects;
        self.connections_lost += other.connections_lost;
        self.acknowledged += other.acknowledged;

        for (name, count) in other.errors {
            *self.errors.entry(name).or_default() += count;
        }

        self.first_rejection = self.first_rejection.take().or(other.first_rejection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_whose_connection_changes_during_a_check_has_no_expected_status() {
        let record = |state, connects| DeviceRecord { state, connects, ..DeviceRecord::default() };
        let before = record(State::Online, 1);
        assert_eq!(record(State::FinishedOnline, 1).compared_with(before).state, State::FinishedOnline);
        assert_eq!(record(State::FinishedOnline, 2).compared_with(before).state, State::Reconnecting);
        assert_eq!(record(State::FinishedOffline, 1).compared_with(before).state, State::Reconnecting);
    }
}
