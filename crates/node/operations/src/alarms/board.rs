//! Tracks the active alarms over time, and decides which events to publish.

use rollcall_contracts::{ActiveAlarm, Alarm, AlarmEvent, AlarmKind, AlarmRecord, AlarmState};
use rollcall_types::Incarnation;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

/// An alarm gets its event once it has lasted this long. An election or a new lease takes less.
const RAISE_DELAY: Duration = Duration::from_secs(3);
/// A node that has just started waits this long for the others, before it raises the alarms about a lost majority.
const STARTUP_GRACE: Duration = Duration::from_secs(30);
/// Once a node serves, all its checks have raised their alarms within this time.
const DETECTION_TIME: Duration = Duration::from_secs(15);
/// The maximum number of events that wait for a lease. Beyond it the oldest one is dropped.
const WAITING_EVENTS_MAX: usize = 256;
/// The maximum number of messages that one alarm joins, such as one per Raft group.
const MESSAGES_MAX: usize = 3;
/// How long a follower remembers a cleared alarm about the cluster, in case the leader fails before it publishes that.
const HANDOVER_WINDOW: Duration = Duration::from_secs(10);
/// How long the metrics show an incident. It is longer than any interval between scrapes.
const INCIDENT_VISIBILITY: Duration = Duration::from_secs(600);

type Key = (AlarmKind, String);

/// What this node can publish at the moment.
#[derive(Clone, Copy)]
pub(super) struct Announcer {
    /// `None` without a lease.
    pub(super) incarnation: Option<Incarnation>,
    /// True for the leader of the cluster group.
    pub(super) is_leader: bool,
}

struct Entry {
    alarm: ActiveAlarm,
    first_seen: Instant,
    /// When [`RAISE_DELAY`] began. It restarts while the alarm is expected of a starting node.
    delayed_since: Instant,
    /// True once the alarm has lasted for [`RAISE_DELAY`].
    is_raised: bool,
}

pub(super) struct AlarmBoard {
    node_name: String,
    active: BTreeMap<Key, Entry>,
    /// When each recent incident was last recorded.
    incidents: BTreeMap<Key, Instant>,
    waiting: VecDeque<(Instant, AlarmEvent)>,
    /// The alarms that the previous process has raised and not cleared.
    inherited: BTreeMap<(String, String), ActiveAlarm>,
    /// The time of the first lease. Until then the node is expected to be unready.
    serves_since: Option<Instant>,
    was_leader: bool,
    /// The last incarnation that published events.
    incarnation: Option<Incarnation>,
}

impl AlarmBoard {
    pub(super) fn new(node_name: String) -> Self {
        AlarmBoard {
            node_name,
            active: BTreeMap::new(),
            incidents: BTreeMap::new(),
            waiting: VecDeque::new(),
            inherited: BTreeMap::new(),
            serves_since: None,
            was_leader: false,
            incarnation: None,
        }
    }

    /// Replaces the active alarms with those that hold now.
    pub(super) fn update(&mut self, alarms: Vec<Alarm>, now: Instant, unix_ms: u64) {
        self.incidents.retain(|_, recorded| now < *recorded + INCIDENT_VISIBILITY);

        let mut messages = BTreeMap::<Key, Vec<String>>::new();
        for Alarm { kind, subject, message } in alarms {
            messages.entry((kind, subject)).or_default().push(message);
        }

        let mut before = std::mem::take(&mut self.active);
        for (key, messages) in messages {
            let mut entry = before.remove(&key).unwrap_or_else(|| self.new_entry(&key, now, unix_ms));
            entry.alarm.message = join(messages);

            if self.serves_since.is_none() && is_expected_at_start(key.0, now - entry.first_seen) {
                entry.delayed_since = now;
            }

            if !entry.is_raised && now >= entry.delayed_since + RAISE_DELAY {
                entry.is_raised = true;
                self.inherited.remove(&(entry.alarm.name.clone(), entry.alarm.subject.clone()));
                self.record(AlarmEvent { is_raised: true, alarm: entry.alarm.clone(), at_ms: unix_ms }, now);
            }

            self.active.insert(key, entry);
        }

        for entry in before.into_values().filter(|entry| entry.is_raised) {
            self.record(AlarmEvent { is_raised: false, alarm: entry.alarm, at_ms: unix_ms }, now);
        }

        if self.serves_since.is_some_and(|since| now >= since + DETECTION_TIME) {
            for alarm in std::mem::take(&mut self.inherited).into_values() {
                self.record(AlarmEvent { is_raised: false, alarm, at_ms: unix_ms }, now);
            }
        }
    }

    /// Clears this alarm of the previous process later, unless this one raises it too.
    pub(super) fn inherit(&mut self, alarm: ActiveAlarm) {
        self.inherited.insert((alarm.name.clone(), alarm.subject.clone()), alarm);
    }

    /// Announces an incident, however short it was, and returns its record for the history.
    pub(super) fn add_incident(&mut self, incident: Alarm, since_ms: u64, until_ms: u64, now: Instant) -> AlarmRecord {
        let key = (incident.kind, incident.subject);
        let alarm = ActiveAlarm { message: incident.message, ..self.new_entry(&key, now, since_ms).alarm };
        self.incidents.insert(key, now);

        self.record(AlarmEvent { is_raised: true, alarm: alarm.clone(), at_ms: since_ms }, now);
        self.record(AlarmEvent { is_raised: false, alarm: alarm.clone(), at_ms: until_ms }, now);
        AlarmRecord { alarm, state: AlarmState::Cleared, until: Some(until_ms) }
    }

    fn new_entry(&self, (kind, subject): &Key, now: Instant, unix_ms: u64) -> Entry {
        let alarm = ActiveAlarm {
            name: kind.name().to_owned(),
            subject: subject.clone(),
            node: (!kind.is_cluster_wide()).then(|| self.node_name.clone()),
            severity: kind.severity().to_owned(),
            not_ready: kind.makes_node_unready(),
            message: String::new(),
            since: unix_ms,
        };

        Entry { alarm, first_seen: now, delayed_since: now, is_raised: false }
    }

    fn record(&mut self, event: AlarmEvent, now: Instant) {
        let ActiveAlarm { name, subject, message, severity, .. } = &event.alarm;
        match event.is_raised {
            true if severity != "info" => tracing::warn!(alarm = name, subject, cause = message, "alarm raised"),
            true => tracing::info!(alarm = name, subject, cause = message, "alarm raised"),
            false => tracing::info!(alarm = name, subject, "alarm cleared"),
        }

        if self.waiting.len() >= WAITING_EVENTS_MAX {
            self.waiting.pop_front();
        }

        self.waiting.push_back((now, event));
    }

    /// Returns the events to publish now. A new leader repeats what the previous one may not have published. A node
    /// that was down repeats its own alarms, which the leader has cleared meanwhile.
    pub(super) fn take_events(&mut self, announcer: Announcer, now: Instant) -> Vec<AlarmEvent> {
        self.serves_since = self.serves_since.or(announcer.incarnation.map(|_| now));
        let is_about_cluster = |event: &AlarmEvent| event.alarm.node.is_none();
        if !announcer.is_leader {
            self.was_leader = false;
            self.waiting.retain(|(at, event)| !is_about_cluster(event) || now < *at + HANDOVER_WINDOW);
        }

        let Some(incarnation) = announcer.incarnation else { return Vec::new() };

        let (due, kept): (VecDeque<_>, _) =
            self.waiting.drain(..).partition(|(_, event)| announcer.is_leader || !is_about_cluster(event));
        self.waiting = kept;

        let mut events: Vec<_> = due.into_iter().map(|(_, event)| event).collect();
        let is_new_leader = announcer.is_leader && !std::mem::replace(&mut self.was_leader, true);
        let has_returned = self.incarnation.replace(incarnation).is_some_and(|earlier| earlier != incarnation);
        let is_repeated = |alarm: &ActiveAlarm| if alarm.node.is_none() { is_new_leader } else { has_returned };

        for Entry { alarm, .. } in self.active.values().filter(|one| one.is_raised && is_repeated(&one.alarm)) {
            if !events.iter().any(|event| (&event.alarm.name, &event.alarm.subject) == (&alarm.name, &alarm.subject)) {
                events.push(AlarmEvent { is_raised: true, alarm: alarm.clone(), at_ms: alarm.since });
            }
        }

        events
    }

    pub(super) fn active(&self) -> Vec<ActiveAlarm> {
        self.active.values().map(|entry| entry.alarm.clone()).collect()
    }

    /// Returns the alarms that have lasted long enough for an event.
    pub(super) fn raised(&self) -> Vec<ActiveAlarm> {
        self.active.values().filter(|entry| entry.is_raised).map(|entry| entry.alarm.clone()).collect()
    }

    /// Returns the kind and the subject of each active alarm and recent incident.
    pub(super) fn exported(&self) -> impl Iterator<Item = &Key> {
        self.active.keys().chain(self.incidents.keys())
    }

    pub(super) fn count(&self, kind: AlarmKind) -> usize {
        self.active.keys().filter(|(other, _)| *other == kind).count()
    }
}

fn is_expected_at_start(kind: AlarmKind, age: Duration) -> bool {
    match kind {
        AlarmKind::GroupUnavailable | AlarmKind::NoQuorum => age < STARTUP_GRACE,
        AlarmKind::NodeDown => true,
        // A drained node gets no lease, so its start would never end.
        AlarmKind::Paused => false,
        _ => kind.makes_node_unready(),
    }
}

fn join(mut messages: Vec<String>) -> String {
    if let more @ 1.. = messages.len().saturating_sub(MESSAGES_MAX) {
        messages.truncate(MESSAGES_MAX);
        messages.push(format!("and {more} more"));
    }
    messages.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: Announcer = Announcer { incarnation: Some(Incarnation(1)), is_leader: false };
    const LEADER: Announcer = Announcer { incarnation: Some(Incarnation(1)), is_leader: true };
    const NO_LEASE: Announcer = Announcer { incarnation: None, is_leader: false };

    /// Runs one check per second, and returns the events of each period.
    fn events(periods: &[(u64, Announcer, &[AlarmKind])]) -> Vec<String> {
        let mut board = AlarmBoard::new("n1".to_owned());
        let mut now = Instant::now();
        let period = |(seconds, announcer, kinds): &(u64, Announcer, &[AlarmKind])| {
            let mut events = Vec::new();
            for _ in 0..*seconds {
                now += Duration::from_secs(1);
                board.update(kinds.iter().map(|kind| Alarm::new(*kind, "why")).collect(), now, 0);
                events.extend(board.take_events(*announcer, now));
            }

            let shown = |event: &AlarmEvent| format!("{}{}", if event.is_raised { '+' } else { '-' }, event.alarm.name);
            events.iter().map(shown).collect::<Vec<_>>().join(" ")
        };

        periods.iter().map(period).collect()
    }

    #[test]
    fn a_start_and_a_short_election_have_no_events() {
        let unready = &[AlarmKind::NoLeader][..];
        let periods = [(60, NO_LEASE, unready), (2, FOLLOWER, unready), (1, FOLLOWER, &[]), (2, FOLLOWER, unready)];
        assert_eq!(events(&periods), ["", "", "", ""]);
    }

    #[test]
    fn a_node_that_was_down_raises_its_lasting_alarm_again() {
        let returned = Announcer { incarnation: Some(Incarnation(2)), ..FOLLOWER };
        let lasting = &[AlarmKind::NoLeader][..];

        let raised = events(&[(120, FOLLOWER, lasting), (9, NO_LEASE, lasting), (9, returned, lasting)]);

        assert_eq!(raised, ["+no_leader", "", "+no_leader"]);
    }

    #[test]
    fn a_node_that_starts_drained_raises_that() {
        let drained = &[AlarmKind::Paused][..];
        assert_eq!(events(&[(9, NO_LEASE, drained), (1, FOLLOWER, &[])]), ["", "+paused -paused"]);
    }

    #[test]
    fn an_incident_has_both_events_and_stays_in_the_metrics_but_is_never_active() {
        let mut board = AlarmBoard::new("n1".to_owned());
        let now = Instant::now();

        let record = board.add_incident(Alarm::new(AlarmKind::LeasePaused, "why"), 10, 11, now);
        assert_eq!((record.alarm.node.as_deref(), record.alarm.since, record.until), (Some("n1"), 10, Some(11)));

        assert!(board.take_events(NO_LEASE, now).is_empty());
        let events: Vec<_> = board.take_events(FOLLOWER, now).iter().map(|event| event.is_raised).collect();
        assert_eq!(events, [true, false]);

        board.update(Vec::new(), now + INCIDENT_VISIBILITY / 2, 0);
        assert_eq!((board.active().len(), board.exported().count()), (0, 1));

        board.update(Vec::new(), now + INCIDENT_VISIBILITY, 0);
        assert_eq!(board.exported().count(), 0);
    }

    #[test]
    fn events_wait_for_the_next_lease() {
        let periods = [(1, FOLLOWER, &[][..]), (60, NO_LEASE, &[AlarmKind::NoQuorum]), (1, FOLLOWER, &[])];
        assert_eq!(events(&periods), ["", "", "+no_quorum -no_quorum"]);
    }

    #[test]
    fn only_the_leader_publishes_alarms_about_the_cluster_and_a_new_one_repeats_them() {
        let down = &[AlarmKind::NodeDown][..];
        let periods =
            [(30, FOLLOWER, down), (9, LEADER, down), (1, FOLLOWER, down), (1, FOLLOWER, &[]), (1, LEADER, &[])];
        assert_eq!(events(&periods), ["", "+node_down", "", "", "-node_down"]);
        assert_eq!(events(&[(5, FOLLOWER, down), (1, LEADER, down)]), ["", "+node_down"]);
    }

    #[test]
    fn a_node_that_starts_without_a_majority_raises_the_alarm_after_a_grace_period() {
        let outage = &[AlarmKind::GroupUnavailable][..];
        assert_eq!(events(&[(20, NO_LEASE, outage), (1, LEADER, &[])]), ["", ""]);
        assert_eq!(events(&[(40, NO_LEASE, outage), (1, LEADER, &[])]), ["", "+group_unavailable -group_unavailable"]);
    }

    #[test]
    fn an_alarm_of_the_previous_process_is_cleared_unless_it_still_holds() {
        let alarm = |subject| Alarm::about(AlarmKind::LinkRelayed, subject, "relayed".to_owned());
        let start = Instant::now();
        let mut previous = AlarmBoard::new("n1".to_owned());
        previous.update(vec![alarm("ended"), alarm("lasts")], start, 0);

        let mut board = AlarmBoard::new("n1".to_owned());
        previous.active().into_iter().for_each(|alarm| board.inherit(alarm));

        let mut events = Vec::new();
        for now in (0..20).map(|seconds| start + Duration::from_secs(seconds)) {
            board.update(vec![alarm("lasts")], now, 0);
            events.extend(board.take_events(Announcer { incarnation: Some(Incarnation(1)), is_leader: false }, now));
        }

        let events = Vec::from_iter(events.iter().map(|event| (event.alarm.subject.as_str(), event.is_raised)));
        assert_eq!(events, [("lasts", true), ("ended", false)]);
    }
}
