//! Brings one device up to date: its fleets, their counts, its alerts and its timer. Every change takes this path.

use crate::{
    activity::Activity,
    alert::{AlertSubject, ClearReason},
    catalog::{Catalog, FleetSet, Slot},
    conditions::{self, Evidence, Verdict},
    counts::{DeviceState, FleetCounts},
    definitions::AlertCondition,
    device::{Device, Symptoms},
    directory::{Connection, Context, Directory},
    rules::Rules,
    silence::Period,
    tallies::Contribution,
};
use rollcall_search::{SortedList, SortedMap};
use rollcall_types::{ClientId, ClusterTime};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, num::NonZeroU64, ops::Bound};

/// Disconnects this close to the end of an outage are its aftermath: connections whose packets got no response. They
/// may precede the entry that logs the outage.
const AFTERMATH_MS: u64 = 5000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A connect, or a change of the identity or the definitions. No other cause changes which selectors match.
    Changed,
    Disconnected,
    Tick {
        through: ClusterTime,
    },
    Retired,
    Reported(Period),
}

/// The devices, with the counts and timers that follow from them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Members {
    /// Also holds retired devices, and silent ones that a change of their identity could make members.
    pub(crate) devices: SortedMap<ClientId, Device>,
    pub(crate) counts: BTreeMap<Slot, FleetCounts>,
    pub(crate) timers: SortedList<(NonZeroU64, ClientId)>,
}

/// A change to the set of stored devices.
enum Edit {
    Insert(Device),
    Remove,
}

impl Members {
    pub(crate) fn update(
        &mut self,
        definitions: (&Catalog, &mut Rules),
        client_id: &ClientId,
        connection: Option<Connection<'_>>,
        cause: Cause,
        cx: &mut Context<'_>,
    ) {
        let derived = (&mut self.counts, &mut self.timers);
        let device = self.devices.get_mut(client_id);
        if let Some(edit) = update_device(derived, definitions, (client_id, device), connection, cause, cx) {
            self.edit(client_id, edit);
        }
    }

    /// Updates clients that are consecutive in id order, without a lookup for each. Stops once there are `changes_max`
    /// changes, and returns the last client that it has updated.
    pub(crate) fn update_range<'a>(
        &mut self,
        (catalog, rules): (&Catalog, &mut Rules),
        clients: &[(&'a ClientId, Option<Connection<'_>>)],
        cause: Cause,
        changes_max: usize,
        cx: &mut Context<'_>,
    ) -> Option<&'a ClientId> {
        let mut known = self.devices.iter_mut_from(clients.first()?.0).peekable();
        let mut edits = Vec::new();
        let mut last = None;
        for &(client_id, connection) in clients {
            while known.next_if(|(id, _)| *id < client_id).is_some() {}

            let device = known.next_if(|(id, _)| *id == client_id).map(|(_, device)| device);
            let derived = (&mut self.counts, &mut self.timers);
            let edit = update_device(derived, (catalog, rules), (client_id, device), connection, cause, cx);
            edits.extend(edit.map(|edit| (client_id, edit)));
            last = Some(client_id);

            if cx.changes.len() >= changes_max {
                break;
            }
        }

        drop(known);
        edits.into_iter().for_each(|(client_id, edit)| self.edit(client_id, edit));
        last
    }

    fn edit(&mut self, client_id: &ClientId, edit: Edit) {
        match edit {
            Edit::Insert(device) => self.devices.insert(client_id.clone(), device),
            Edit::Remove => self.devices.remove(client_id),
        };
    }

    pub(crate) fn first_due(&self, through: ClusterTime) -> Option<&ClientId> {
        self.timers.first().filter(|(due, _)| due.get() <= through.0).map(|(_, client_id)| client_id)
    }

    /// Visits up to `limit` devices in id order. Returns the cursor for the next call, or `None` at the end.
    pub(crate) fn visit(
        &self,
        after: Option<&ClientId>,
        limit: usize,
        mut visit: impl FnMut(&ClientId, &Device),
    ) -> Option<ClientId> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        for (index, (client_id, device)) in self.devices.iter_from::<ClientId>(start).enumerate() {
            visit(client_id, device);
            if index + 1 == limit {
                return Some(client_id.clone());
            }
        }

        None
    }
}

fn update_device(
    (counts, timers): (&mut BTreeMap<Slot, FleetCounts>, &mut SortedList<(NonZeroU64, ClientId)>),
    (catalog, rules): (&Catalog, &mut Rules),
    (client_id, known): (&ClientId, Option<&mut Device>),
    connection: Option<Connection<'_>>,
    cause: Cause,
    cx: &mut Context<'_>,
) -> Option<Edit> {
    let directory = cx.directory;
    let properties = directory.properties(client_id);

    // One log entry disconnects all clients of a failed node, so it must not match each against every pattern.
    let selected = match &known {
        _ if cause == Cause::Changed || catalog.is_scanning() => {
            let user = connection.map(|connection| connection.user).or_else(|| directory.identity_user(client_id));
            catalog.select(client_id, user, properties)
        }
        Some(known) => known.fleets,
        None => FleetSet::default(),
    };

    let (state, since) = match connection {
        Some(Connection { ended: None, since, .. }) => (DeviceState::Online, since),
        Some(Connection { since, .. }) => (DeviceState::Offline, since),
        None => (DeviceState::NeverConnected, ClusterTime(0)),
    };
    if state == DeviceState::Offline && (selected.is_empty() || cause == Cause::Retired) {
        cx.oldest_released = earlier(cx.oldest_released, Some(since));
    }

    let mut added = None;
    let device = match known {
        None if selected.is_empty() && !matches!(cause, Cause::Reported(_)) => return None,
        None => added.insert(Device::default()),
        Some(known) => known,
    };

    // Without fleets no connect is observed, so nothing would end a retirement.
    let is_tracked = (connection.is_some() || properties.is_some()) && catalog.has_selectors();
    let has_connected = state == DeviceState::Online && device.state != DeviceState::Online;
    device.is_retired = (cause == Cause::Retired || (device.is_retired && !has_connected)) && is_tracked;

    device.fleets.slots().for_each(|slot| counts.entry(slot).or_default().adjust(device.state, -1));
    device.fleets = if device.is_retired { FleetSet::default() } else { selected };

    let expected_since = expected_since(rules, device, state, directory.now());
    device.state = state;
    device.since = expected_since.unwrap_or(since);
    device.fleets.slots().for_each(|slot| counts.entry(slot).or_default().adjust(state, 1));

    let mut symptoms = device.symptoms.take().map(|boxed| *boxed).unwrap_or_default();
    let mut evidence =
        Evidence { now: directory.now(), connection, expected_since, elapsed_through: None, published_ms_ago: None };
    let current = connection.filter(|it| it.ended.is_none()).map(|it| it.epoch);
    device.is_publishing &= current.is_some();

    match cause {
        Cause::Changed | Cause::Disconnected | Cause::Retired => {}
        Cause::Tick { through } => evidence.elapsed_through = Some(through),
        Cause::Reported(period) => {
            period.record(&mut symptoms.silence, &mut device.is_publishing, current);
            evidence.published_ms_ago = period.published_ms_ago(evidence.now);

            if matches!(period.activity, Activity::Closed { is_by_cluster: false, .. }) {
                device.recent.record(evidence.now);
                let position = symptoms.disconnects.partition_point(|at| *at <= period.through);
                symptoms.disconnects.insert(position, period.through);
            }
        }
    }

    if let Some(silence) = &mut symptoms.silence {
        silence.watched.take_if(|(epoch, revision)| Some(*epoch) != current || *revision != catalog.revision);
    }

    symptoms.silence.take_if(|silence| silence.watched.is_none() && !has_silent_rule(rules, device.fleets));
    trim_disconnects(&mut symptoms.disconnects, rules, device.fleets, evidence.now);

    let due = apply_rules(rules, (client_id, &*device), &mut symptoms, &evidence, cx);
    device.symptoms = (symptoms != Symptoms::default()).then(|| Box::new(symptoms));
    update_tallies(rules, (client_id, &*device), connection, properties.unwrap_or_default(), directory);

    // An overdue timer joins the end of the queue, or a new rule for a large fleet would delay all other alerts.
    let earliest = device.due.map_or(evidence.now.0, |queued| queued.get().min(evidence.now.0));
    let due = due.and_then(|due| NonZeroU64::new(due.0.max(earliest).max(1)));
    if due != device.due {
        if let Some(old) = std::mem::replace(&mut device.due, due) {
            timers.remove(&(old, client_id.clone()));
        }
        timers.extend(due.map(|due| (due, client_id.clone())));
    }
    if device.fleets.is_empty() && !device.is_retired && device.symptoms.is_none() {
        return Some(Edit::Remove);
    }
    added.map(Edit::Insert)
}

/// Raises, mutes and clears the device's alerts. Returns when they must be checked again.
fn apply_rules(
    rules: &mut Rules,
    (client_id, device): (&ClientId, &Device),
    symptoms: &mut Symptoms,
    evidence: &Evidence<'_>,
    cx: &mut Context<'_>,
) -> Option<ClusterTime> {
    let subject = || AlertSubject::Device(client_id.clone());
    let mut due = None;
    for known in &mut rules.all {
        let position = symptoms.alerts.iter().position(|alert| alert.rule == known.key);
        let mut open = position.map(|at| symptoms.alerts.remove(at));
        if let Some(alert) = &open {
            known.device_alerts.adjust(alert.muted, -1);
        }

        let mut verdict = match known.ended {
            Some(reason) => Verdict::Clear(reason),
            None if device.is_retired => Verdict::Clear(ClearReason::Retired),
            None if !device.fleets.contains(known.slot) => Verdict::Clear(ClearReason::LeftFleet),
            None => evidence.judge(known, symptoms, open.is_some()),
        };

        if let Verdict::Raise { since } = verdict {
            open = Some(known.open(&mut rules.last_alert, since, cx.directory));
            verdict = evidence.judge(known, symptoms, true);
        }

        if let Verdict::Keep(until) = verdict {
            due = earlier(due, until);
        }

        let Some(mut alert) = open else { continue };
        if let Verdict::Clear(reason) = verdict {
            known.close(alert, subject(), reason, cx);

            // After an HTTP publish or a raised threshold, the device needs a new timer, because nothing else reports it.
            if matches!(reason, ClearReason::Resolved | ClearReason::RuleChanged)
                && known.ended.is_none()
                && let Verdict::Keep(until) = evidence.judge(known, symptoms, false)
            {
                due = earlier(due, until);
            }

            continue;
        }

        alert.muted = rules.mutes.iter().any(|mute| mute.covers(&known.rule, Some(client_id)));
        if !known.rule.is_fleet_wide() {
            known.announce(&mut alert, subject(), cx);
        }

        known.device_alerts.adjust(alert.muted, 1);
        symptoms.alerts.reserve_exact(1);
        symptoms.alerts.push(alert);
    }

    due
}

/// Returns since when a rule has been waiting for the first connection of a device, which still has its previous state.
fn expected_since(rules: &Rules, device: &Device, state: DeviceState, now: ClusterTime) -> Option<ClusterTime> {
    if state != DeviceState::NeverConnected {
        return None;
    }

    let was_expected = device.state == DeviceState::NeverConnected && device.since != ClusterTime(0);
    let is_expected =
        rules.current().any(|it| it.rule.options.include_never_connected && device.fleets.contains(it.slot));
    is_expected.then_some(if was_expected { device.since } else { now })
}

/// Counts the device for each rule that groups by a label.
fn update_tallies(
    rules: &mut Rules,
    (client_id, device): (&ClientId, &Device),
    connection: Option<Connection<'_>>,
    labels: &[(String, String)],
    directory: &dyn Directory,
) {
    for known in rules.all.iter_mut().filter(|known| known.ended.is_none()) {
        let Some(label) = &known.rule.options.group_by else { continue };
        if !device.fleets.contains(known.slot) {
            known.extension.index.set(client_id, None);
            continue;
        }

        let alert = device.alerts().find(|alert| alert.rule == known.key);
        let trouble =
            conditions::trouble(known.rule.condition, connection, alert.map(|alert| alert.since_ms), directory);
        let contribution = Contribution { state: device.state, alert_muted: alert.map(|alert| alert.muted), trouble };

        let value = labels.iter().find(|(name, _)| name == label).map_or("", |(_, value)| value.as_str());
        known.extension.index.set(client_id, Some((value, contribution)));
    }
}

fn has_silent_rule(rules: &Rules, fleets: FleetSet) -> bool {
    rules.current().any(|it| fleets.contains(it.slot) && matches!(it.rule.condition, AlertCondition::Silent { .. }))
}

/// Drops the times that no flapping rule of these fleets needs.
fn trim_disconnects(times: &mut Vec<ClusterTime>, rules: &Rules, fleets: FleetSet, now: ClusterTime) {
    if times.is_empty() {
        return;
    }

    let mut count_max = 0_usize;
    let mut window_ms = 0_u64;
    for known in rules.current().filter(|known| fleets.contains(known.slot)) {
        if let AlertCondition::Flapping { count, .. } = known.rule.condition {
            count_max = count_max.max(count as usize);
            window_ms = window_ms.max(known.rule.condition.duration_ms());
        }
    }

    times.retain(|at| rules.resumed_at.is_none_or(|resumed| resumed.0.abs_diff(at.0) >= AFTERMATH_MS));
    times.drain(..times.len().saturating_sub(count_max));
    times.retain(|at| now.since(*at) < window_ms);
}

fn earlier(a: Option<ClusterTime>, b: Option<ClusterTime>) -> Option<ClusterTime> {
    a.into_iter().chain(b).min()
}
