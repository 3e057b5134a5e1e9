//! The alert rules and mutes that a partition knows, and the life of an alert: opened, announced once, closed once.

use crate::{
    alert::{Alert, AlertChange, AlertDetails, AlertSubject, ClearReason, OpenAlert},
    catalog::{Catalog, Slot},
    counts::{AlertCounts, Reading},
    definitions::{AlertCondition, AlertRule, Mute},
    directory::{Context, Directory},
    extension::Extension,
};
use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// After an outage, devices get a rule's own duration to return, within these bounds. The upper one exceeds the longest
/// reconnect delay of common client libraries.
const GRACE_MS_MIN: u64 = 10_000;
const GRACE_MS_MAX: u64 = 300_000;
/// Rejected logins extend a grace period to at most this length, or constant overload would suppress all alerts.
const EXTENDED_GRACE_MS_MAX: u64 = 3_600_000;
/// An alert that this many outages have postponed gets only the shortest grace period, or an unstable cluster would
/// never raise it.
const POSTPONEMENTS_MAX: usize = 3;
/// The least time between outages that count separately.
const OUTAGE_SPACING_MS: u64 = 60_000;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Rules {
    /// Ordered by key, so an edited rule's old alert is cleared before its new one is raised.
    pub(crate) all: Vec<KnownRule>,
    pub(crate) mutes: Vec<Mute>,
    pub(crate) last_key: u32,
    pub(crate) last_alert: u64,
    /// The time of the counts from which fleet-wide rules were last evaluated.
    pub(crate) evaluated_at: ClusterTime,
    /// The end of the last outage.
    pub(crate) resumed_at: Option<ClusterTime>,
}

/// One version of a rule.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KnownRule {
    pub(crate) key: u32,
    pub(crate) rule: Arc<AlertRule>,
    pub(crate) slot: Slot,
    /// Also the last change of a duration, if the rule is about offline or silent devices.
    pub(crate) created_at: ClusterTime,
    /// The end of the grace period after the last outage.
    pub(crate) not_before: ClusterTime,
    /// The ends of the last outages, newest first.
    pub(crate) outages: [ClusterTime; POSTPONEMENTS_MAX + 1],
    /// An edited or deleted rule remains until its alerts are cleared.
    pub(crate) ended: Option<ClearReason>,
    pub(crate) device_alerts: AlertCounts,
    /// Since when the fleet-wide condition has held.
    pub(crate) breached_since: Option<ClusterTime>,
    pub(crate) fleet_alert: Option<(OpenAlert, Reading)>,
    #[serde(skip)]
    pub(crate) extension: Extension,
}

impl Rules {
    pub(crate) fn define(&mut self, mut rules: Vec<AlertRule>, catalog: &Catalog, cx: &mut Context<'_>) {
        rules.retain(|rule| catalog.get(&rule.fleet).is_some());
        for known in self.all.iter_mut().filter(|known| known.ended.is_none()) {
            match rules.iter().position(|rule| rule.name == known.rule.name) {
                Some(at) if rules[at] == *known.rule => _ = rules.remove(at),
                Some(_) => known.end(ClearReason::RuleChanged, cx),
                None => known.end(ClearReason::RuleDeleted, cx),
            }
        }

        for rule in rules {
            let Some(fleet) = catalog.get(&rule.fleet) else { continue };
            self.last_key = self.last_key.saturating_add(1);

            let not_before = self.resumed_at.map_or(ClusterTime(0), |at| at.plus_ms(grace_ms(&rule)));
            self.all.push(KnownRule {
                key: self.last_key,
                rule: Arc::new(rule),
                slot: fleet.slot,
                created_at: cx.directory.now(),
                not_before,
                outages: Default::default(),
                ended: None,
                device_alerts: AlertCounts::default(),
                breached_since: None,
                fleet_alert: None,
                extension: Extension::default(),
            });
        }
    }

    /// Edits the rules of which only a threshold changes, so that their alerts stay open while they hold.
    pub(crate) fn update_thresholds(&mut self, rules: &[AlertRule], now: ClusterTime) {
        for known in self.all.iter_mut().filter(|known| known.ended.is_none()) {
            let Some(edited) = rules.iter().find(|rule| rule.differs_only_in_threshold(&known.rule)) else { continue };
            known.rule = Arc::new(edited.clone());
            known.breached_since.take_if(|_| known.fleet_alert.is_none());
            known.not_before = self.resumed_at.map_or(known.not_before, |at| at.plus_ms(grace_ms(edited)));

            if matches!(edited.condition, AlertCondition::Offline { .. } | AlertCondition::Silent { .. }) {
                known.created_at = now;
            }
        }
    }

    pub(crate) fn current(&self) -> impl Iterator<Item = &KnownRule> {
        self.all.iter().filter(|known| known.ended.is_none())
    }

    /// Returns `None` if the rule has ended.
    pub(crate) fn get(&self, key: u32) -> Option<&KnownRule> {
        let at = self.all.binary_search_by_key(&key, |known| known.key).ok()?;
        self.all.get(at).filter(|known| known.ended.is_none())
    }

    pub(crate) fn extend_grace(&mut self, now: ClusterTime) {
        let resumed_at = self.resumed_at.unwrap_or_default();
        for known in self.all.iter_mut().filter(|known| now < known.not_before) {
            let limit = resumed_at.max(known.outages[0]).plus_ms(EXTENDED_GRACE_MS_MAX);
            known.not_before = now.plus_ms(known.grace_ms()).min(limit);
        }
    }

    pub(crate) fn start_grace(&mut self, now: ClusterTime, applies: impl Fn(&AlertRule) -> bool) {
        for known in self.all.iter_mut().filter(|known| applies(&known.rule)) {
            known.not_before = now.plus_ms(known.grace_ms());
            if known.is_separate_outage(now) {
                known.outages.rotate_right(1);
            }
            known.outages[0] = now;
        }
    }
}

fn grace_ms(rule: &AlertRule) -> u64 {
    rule.condition.duration_ms().clamp(GRACE_MS_MIN, GRACE_MS_MAX)
}

impl KnownRule {
    pub(crate) fn grace_ms(&self) -> u64 {
        grace_ms(&self.rule)
    }

    /// Frequent outages count once per interval, which is long enough that they never shorten the first grace period.
    fn is_separate_outage(&self, now: ClusterTime) -> bool {
        let [newest, previous, ..] = self.outages;
        let gap = now.since(newest);
        let interval = OUTAGE_SPACING_MS.max(self.grace_ms() / 2);
        // An outage in progress is logged repeatedly.
        gap >= GRACE_MS_MIN && gap.max(newest.since(previous)) >= interval
    }

    /// Returns when a condition that began at `since` has lasted long enough.
    pub(crate) fn deadline(&self, since: ClusterTime) -> ClusterTime {
        let due = since.plus_ms(self.rule.condition.duration_ms());
        let [newest, .., oldest] = self.outages;
        due.max(if due < oldest { newest.plus_ms(GRACE_MS_MIN) } else { self.not_before })
    }

    /// Returns true if the duration was raised after a condition began, which has not lasted that long yet.
    pub(crate) fn is_premature(&self, since: ClusterTime, now: ClusterTime) -> bool {
        since < self.created_at && now.since(since) < self.rule.condition.duration_ms()
    }

    fn end(&mut self, reason: ClearReason, cx: &mut Context<'_>) {
        self.ended = Some(reason);
        if let Some((alert, reading)) = self.fleet_alert.take() {
            self.close(alert, AlertSubject::Fleet(reading), reason, cx);
        }

        for (value, open) in self.extension.group_alerts() {
            self.close(open.alert, open.subject(value, None), reason, cx);
        }

        self.extension = Extension { console_url: self.extension.console_url.take(), ..Extension::default() };
    }

    /// Iterates over the open alerts that are not about one device.
    pub(crate) fn shared_alerts(&self) -> impl Iterator<Item = (OpenAlert, AlertSubject)> {
        let of_fleet = self.fleet_alert.map(|(alert, reading)| (alert, AlertSubject::Fleet(reading)));
        let of_groups = self.extension.group_alerts().map(|(value, open)| (open.alert, open.subject(value, None)));
        of_fleet.into_iter().chain(of_groups)
    }

    pub(crate) fn open(&self, last_alert: &mut u64, since: ClusterTime, directory: &dyn Directory) -> OpenAlert {
        *last_alert += 1;
        let raised_at_ms = directory.unix_ms(directory.now());
        let since_ms = directory.unix_ms(since);
        OpenAlert { rule: self.key, number: *last_alert, raised_at_ms, since_ms, muted: false, announced: false }
    }

    /// Emits the raise event, unless the alert is muted or has already emitted it.
    pub(crate) fn announce(&self, alert: &mut OpenAlert, subject: AlertSubject, cx: &mut Context<'_>) {
        if !alert.muted && !alert.announced {
            alert.announced = true;
            cx.changes.push(AlertChange { alert: self.describe(alert, subject, cx.directory), cleared: None });
        }
    }

    pub(crate) fn close(&self, alert: OpenAlert, subject: AlertSubject, reason: ClearReason, cx: &mut Context<'_>) {
        if !alert.announced {
            return;
        }

        let mut alert = self.describe(&alert, subject, cx.directory);

        // The readers of this fleet must not learn what has become of a device that is no longer in it.
        let may_have_left = alert.client_id().is_some()
            && matches!(reason, ClearReason::LeftFleet | ClearReason::RuleChanged | ClearReason::RuleDeleted);
        if may_have_left && let Some(details) = &mut alert.details {
            details.labels.clear();
            details.disconnect_reason = None;
            details.last_seen_ms = None;
        }

        cx.changes.push(AlertChange { alert, cleared: Some(reason) });
    }

    pub(crate) fn describe(&self, alert: &OpenAlert, subject: AlertSubject, directory: &dyn Directory) -> Alert {
        let id = alert.id(directory.partition());
        let details = self.details(&subject, directory).map(Box::new);
        Alert { id, rule: Arc::clone(&self.rule), subject, since_ms: alert.since_ms, muted: alert.muted, details }
    }

    fn details(&self, subject: &AlertSubject, directory: &dyn Directory) -> Option<AlertDetails> {
        let console_url = self.extension.console_url.clone()?;
        let (labels, causes) = match subject {
            AlertSubject::Device(client_id) => {
                let connection = directory.connection(client_id);
                let last_seen = connection.map(|it| if it.ended.is_some() { it.since } else { directory.now() });
                return Some(AlertDetails {
                    labels: directory.properties(client_id).unwrap_or_default().to_vec(),
                    disconnect_reason: directory.last_disconnect_reason(client_id),
                    last_seen_ms: last_seen.map(|time| directory.unix_ms(time)),
                    console_url,
                });
            }
            AlertSubject::Fleet(_) => (Vec::new(), &self.extension.causes),
            AlertSubject::Group(group) => {
                let name = self.rule.options.group_by.clone().filter(|_| !group.value.is_empty());
                (Vec::from_iter(name.map(|name| (name, group.value.to_string()))), &group.raised.causes)
            }
        };

        let last_seen_ms = causes.since_ms.filter(|_| self.rule.condition.is_about_offline_devices());
        Some(AlertDetails { labels, disconnect_reason: causes.most_common_reason(), last_seen_ms, console_url })
    }
}
