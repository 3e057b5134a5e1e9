//! Finds the changes of limits that lose messages, reject clients, or have less effect than they appear to have.

use super::{ChangeSet, Live, change_set::Versions};
use rollcall_api_model::ChangeFinding;
use rollcall_contracts::{LimitView, NodeStatus};
use rollcall_quota::{INBOX_BYTES_DEFAULT_MIN, LimitOverrides, Limits, OVERRIDABLE_KEYS};
use rollcall_resources::{LimitsKind, ResourceKind as _};
use rollcall_types::{InboxGroup, QueuePolicy};
use serde_json::{Value, json};
use std::{convert::Infallible, time::Duration};
use tokio::time::timeout;

const LOWERED: &str = "limit_lowered";
/// The journal of a node can take this multiple of `inbox_bytes`.
const DISK_PER_INBOX_BYTE: u64 = 4;
/// A node that is down must not delay the change for long.
const DISK_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn of(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let Some(key) = changes.resource_keys.iter().find(|key| key.kind == LimitsKind::PATH) else { return Vec::new() };
    let before = LimitsKind::overrides_in(&changes.resources.before);
    let after = LimitsKind::overrides_in(&changes.resources.after);

    let mut configured = live.deps.limits.configured().clone();
    configured.inbox_bytes = configured.inbox_bytes.or(Some(live.deps.nodes.default_inbox_bytes()));
    let change = LimitChange::new(&key.name, &configured, Versions { before, after });

    let mut partitions = 1;
    live.deps.access.inspect_state(&mut |state| partitions = state.settings().map_or(1, |one| one.partitions));

    let mut findings = change.removed_overrides();
    findings.extend(change.of_storage());
    findings.extend(change.of_policy());
    findings.extend(change.of_connections());
    findings.extend(change.of_unreachable_queue(partitions));
    findings.extend(live.deps.quota.view().limits.iter().filter_map(|usage| change.of_quota(usage)));

    if change.raises_storage() {
        let statuses = async { Ok::<_, Infallible>(live.deps.nodes.statuses().await) };
        let statuses = timeout(DISK_QUERY_TIMEOUT, live.query(statuses)).await.ok().flatten();
        findings.extend(match statuses {
            Some(statuses) => change.of_disks(statuses.iter().filter_map(|(_, status)| status.as_ref())),
            None => Some(super::not_checked(LimitsKind::PATH, &key.name, "the size of the disks")),
        });
    }

    findings
}

struct LimitChange<'a> {
    name: &'a str,
    overrides: Versions<LimitOverrides>,
    /// The limits in force on this node.
    before: Limits,
    after: Limits,
}

impl<'a> LimitChange<'a> {
    fn new(name: &'a str, configured: &Limits, overrides: Versions<LimitOverrides>) -> Self {
        let before = overrides.before.apply_to(configured);
        let after = overrides.after.apply_to(configured);
        LimitChange { name, overrides, before, after }
    }

    fn warning(&self, code: &str, key: &str, message: impl Into<String>) -> ChangeFinding {
        ChangeFinding::warning(code, LimitsKind::PATH, self.name, message).in_field(key)
    }

    fn note(&self, code: &str, key: &str, message: impl Into<String>) -> ChangeFinding {
        ChangeFinding::note(code, LimitsKind::PATH, self.name, message).in_field(key)
    }

    /// A body replaces all overrides. One that also sets another key has probably omitted these by mistake.
    fn removed_overrides(&self) -> Vec<ChangeFinding> {
        let before = json!(self.overrides.before);
        let after = json!(self.overrides.after);
        let in_force = json!(self.after);
        let sets_another = OVERRIDABLE_KEYS.into_iter().any(|key| !after[key].is_null() && after[key] != before[key]);

        let mut findings = Vec::new();
        for key in OVERRIDABLE_KEYS.into_iter().filter(|key| !before[*key].is_null() && after[*key].is_null()) {
            let configured = match &in_force[key] {
                Value::Null => "the default".to_owned(),
                value => format!("the configured {value}"),
            };
            let message = format!("the override {} is removed, so {configured} applies again", before[key]);

            findings.push(if sets_another {
                self.warning("override_removed", key, message + "; `rollcall limits set` keeps the other overrides")
            } else {
                self.note("override_removed", key, message)
            });
        }

        findings
    }

    /// Compares the sizes of the queues, because one key can change the default of the other.
    fn of_storage(&self) -> Vec<ChangeFinding> {
        let before = self.before.persistent_queue();
        let after = self.after.persistent_queue();
        let fate = match self.after.queue_full {
            QueuePolicy::Wait => "delay",
            QueuePolicy::Reject => "reject",
            QueuePolicy::DropNewest | QueuePolicy::DropOldest => "drop",
        };

        let sizes: [(&str, u64, u64); 3] = [
            ("client_queue_bytes", before.bytes.into(), after.bytes.into()),
            ("client_queue_messages", before.messages.into(), after.messages.into()),
            ("inbox_bytes", inbox_bytes(&self.before), inbox_bytes(&self.after)),
        ];

        let mut findings = Vec::new();
        for (key, before, after) in sizes {
            let Some(fall) = describe_fall(before, after) else { continue };
            let message = format!("{fall}; queues that exceed it are full at once, and {fate} further messages");
            findings.push(self.warning(LOWERED, key, message));
        }

        findings
    }

    fn of_policy(&self) -> Option<ChangeFinding> {
        match (!self.before.queue_full.drops(), !self.after.queue_full.drops()) {
            (true, false) => {
                Some(self.warning("messages_dropped", "queue_full", "full queues will drop acknowledged messages"))
            }
            (false, true) => {
                let message = "one full queue will block all publishers on its topics";
                Some(self.note("publishers_blocked", "queue_full", message))
            }
            _ => None,
        }
    }

    /// A client learns these two limits from its CONNACK.
    fn of_connections(&self) -> Vec<ChangeFinding> {
        let mut findings = Vec::new();

        let expiry = describe_fall(self.before.session_expiry_max_s.into(), self.after.session_expiry_max_s.into());
        if let Some(fall) = expiry {
            let message = format!("{fall} seconds; from a client's next connection, its session and queue end sooner");
            findings.push(self.warning(LOWERED, "session_expiry_max_s", message));
        }

        if self.before.keep_alive_max_s != self.after.keep_alive_max_s {
            let message = "applies to each MQTT 5 client from its next connection";
            findings.push(self.note("needs_reconnect", "keep_alive_max_s", message));
        }

        findings
    }

    fn of_unreachable_queue(&self, partitions: u16) -> Option<ChangeFinding> {
        let groups = InboxGroup::all(partitions.max(1)).count() as u64;
        let queue_bytes = u64::from(self.after.persistent_queue().bytes);
        let is_raised = queue_bytes > self.before.persistent_queue().bytes.into();

        // The last quarter of a group is divided among all its sessions.
        let available = inbox_bytes(&self.after) / groups / 4 * 3;
        if !is_raised || inbox_bytes(&self.after) == 0 || queue_bytes <= available {
            return None;
        }

        let message = format!(
            "a queue can be full from {available} bytes, because inbox_bytes is divided among {groups} inbox groups; \
             raise inbox_bytes too"
        );
        Some(self.warning("limit_unreachable", "client_queue_bytes", message))
    }

    fn of_quota(&self, usage: &LimitView) -> Option<ChangeFinding> {
        let key = usage.name;
        let before = json!(self.before)[key].as_u64()?;
        let after = json!(self.after)[key].as_u64()?;
        let fall = describe_fall(before, after)?;

        if before == 0 && key.ends_with("_per_second") {
            let message = format!("{fall}; the current rate is unknown, because only a limited one is measured");
            return Some(self.warning(LOWERED, key, message));
        }

        let in_use: u64 = usage.shares.iter().map(|share| u64::from(share.demand)).sum();
        if in_use >= after {
            let message = format!("{fall}, but clients use {in_use}; further requests will be rejected");
            return Some(self.warning("limit_below_usage", key, message));
        }

        Some(self.note(LOWERED, key, format!("{fall}; clients use {in_use}")))
    }

    fn raises_storage(&self) -> bool {
        describe_fall(inbox_bytes(&self.after), inbox_bytes(&self.before)).is_some()
    }

    fn of_disks<'s>(&self, nodes: impl Iterator<Item = &'s NodeStatus>) -> Option<ChangeFinding> {
        let (disk_bytes, node) = nodes.filter_map(|one| Some((one.usage.disk_total_bytes?, &one.node))).min()?;
        let fitting = disk_bytes / DISK_PER_INBOX_BYTE;
        describe_fall(inbox_bytes(&self.after), fitting)?;

        let message = format!(
            "the disk of node {node:?} has {disk_bytes} bytes, enough for a limit of {fitting}; a node with a full \
             disk stops serving"
        );
        Some(self.warning("disk_too_small", "inbox_bytes", message))
    }
}

fn inbox_bytes(limits: &Limits) -> u64 {
    limits.inbox_bytes.unwrap_or(INBOX_BYTES_DEFAULT_MIN)
}

/// Returns `None` unless `after` is the stricter limit. 0 means unlimited.
fn describe_fall(before: u64, after: u64) -> Option<String> {
    if after == 0 || (before > 0 && after >= before) {
        return None;
    }

    let before = if before == 0 { "unlimited".to_owned() } else { before.to_string() };
    Some(format!("falls from {before} to {after}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod tests {
    use super::*;
    use rollcall_contracts::{NodeQuotaShare, ResourceUsage};
    use rollcall_types::NodeId;

    fn change(before: Value, after: Value) -> LimitChange<'static> {
        let [before, after] = [before, after].map(|body| serde_json::from_value(body).unwrap());
        LimitChange::new("default", &Limits::default(), Versions { before, after })
    }

    fn summary(findings: impl IntoIterator<Item = ChangeFinding>) -> Vec<String> {
        findings.into_iter().map(|one| format!("{} {} {}", one.severity, one.code, one.field)).collect()
    }

    #[test]
    fn an_override_that_is_dropped_while_another_is_set_is_a_warning() {
        let removed = |after| summary(change(json!({"inbox_bytes": 9}), after).removed_overrides());

        assert_eq!(removed(json!({"connections": 5})), ["warning override_removed inbox_bytes"]);
        assert_eq!(removed(json!({})), ["note override_removed inbox_bytes"]);
        assert!(removed(json!({"inbox_bytes": 9, "connections": 5})).is_empty());
    }

    #[test]
    fn a_queue_that_shrinks_is_reported_even_if_the_change_looks_like_a_raise() {
        let lowered = |after| summary(change(json!({}), after).of_storage());

        assert!(lowered(json!({"client_queue_bytes": 0, "inbox_bytes": 0})).is_empty());
        assert_eq!(lowered(json!({"inbox_bytes": 8})), ["warning limit_lowered inbox_bytes"]);
        assert_eq!(lowered(json!({"client_queue_messages": 5000})), ["warning limit_lowered client_queue_messages"]);
        assert_eq!(lowered(json!({"client_queue_bytes": 1 << 29})), ["warning limit_lowered client_queue_bytes"]);
    }

    #[test]
    fn a_shorter_expiry_and_a_policy_that_drops_are_warnings() {
        let change = change(json!({}), json!({"queue_full": "drop_newest", "session_expiry_max_s": 30}));

        assert_eq!(summary(change.of_policy()), ["warning messages_dropped queue_full"]);
        assert_eq!(summary(change.of_connections()), ["warning limit_lowered session_expiry_max_s"]);
    }

    #[test]
    fn a_quota_is_compared_with_its_usage() {
        let shares = vec![NodeQuotaShare { node: NodeId(1), granted: 0, demand: 40 }; 2];
        let usage = LimitView { name: "connections", limit: 0, shares };
        let found = |limit: u32| summary(change(json!({}), json!({"connections": limit})).of_quota(&usage));

        assert_eq!(found(80), ["warning limit_below_usage connections"]);
        assert_eq!(found(81), ["note limit_lowered connections"]);
        assert!(found(0).is_empty());
    }

    #[test]
    fn a_raise_is_reported_if_the_inbox_groups_or_the_disks_cannot_hold_it() {
        let queue = change(json!({}), json!({"client_queue_bytes": 1 << 30}));
        assert!(queue.of_unreachable_queue(6).is_some() && queue.of_unreachable_queue(2).is_none());

        let usage = ResourceUsage { disk_total_bytes: Some(32 << 30), ..ResourceUsage::default() };
        let node = NodeStatus { usage, ..NodeStatus::default() };
        let is_too_small = |gib: u64| {
            let change = change(json!({}), json!({"inbox_bytes": gib << 30}));
            change.raises_storage() && change.of_disks([&node].into_iter()).is_some()
        };
        assert_eq!([8, 9, 0].map(is_too_small), [false, true, true]);
    }
}
