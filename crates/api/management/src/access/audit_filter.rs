//! Parses and evaluates the filters of the audit log.

use rollcall_cluster::AuditRecord;
use rollcall_http_gateway::request::parameters::{BadParameter, Parameters};
use std::{collections::VecDeque, iter::once, ops::Range};

/// The actions that this release records. A scenario checks the action of every route against them.
const ACTIONS: &[&str] = &[
    "add_token",
    "cancel_rebalance",
    "change_resources",
    "change_users",
    "compare_secrets",
    "confirm_backup",
    "decommission_device",
    "delete_authority",
    "delete_block_rule",
    "delete_certificate",
    "delete_dead_letters",
    "delete_device_identity",
    "delete_policy",
    "delete_resource",
    "delete_retained",
    "delete_revocation_list",
    "delete_session",
    "delete_token",
    "delete_user",
    "delete_users",
    "drain",
    "end_password_overlap",
    "import_device_identities",
    "import_policies",
    "import_users",
    "kick_client",
    "leave",
    "move_policy",
    "put_block_rule",
    "put_device_identity",
    "put_policy",
    "put_resource",
    "put_revocation_list",
    "put_user",
    "read_device_keys",
    "refresh_logins",
    "register_authority",
    "register_certificate",
    "replace_policies",
    "restore",
    "resync_sink",
    "retire_devices",
    "retry_dead_letters",
    "rotate_password",
    "set_authority_active",
    "set_certificate_state",
    "set_log_level",
    "set_policies",
    "set_replicas",
    "set_scram_keys",
    "set_user_password",
    "set_user_role",
    "sign_in",
    "skip_record",
    "start_rebalance",
    "subscribe",
    "take_backup",
    "test_connection",
    "undrain",
    "unsubscribe",
];
/// As seconds these are the years 2001 to 2286. As milliseconds they are in 1970, which no caller means.
const UNIX_SECONDS: Range<u64> = 1_000_000_000..10_000_000_000;
const TIME_ERROR: &str = "since and until must be Unix times in milliseconds";
const EMPTY_ERROR: &str = "by, action and object must not be empty; omit a filter to match all records";

pub(super) struct AuditFilter<'a> {
    by: Option<&'a str>,
    actions: Vec<&'a str>,
    /// In lower case.
    object: Option<String>,
    times: Range<u64>,
    pub(super) after: Option<u64>,
    before: Option<u64>,
}

impl<'a> AuditFilter<'a> {
    pub(super) fn parse(given: &'a Parameters<'_>) -> Result<Self, BadParameter> {
        let [by, actions, object] = ["by", "action", "object"].map(|name| given.get(name));
        if [by, actions, object].contains(&Some("")) {
            return Err(BadParameter::Invalid(EMPTY_ERROR));
        }

        let time = |name| given.number(name, 0..=u64::MAX, TIME_ERROR);
        let since = time("since")?.unwrap_or(0);
        let until = time("until")?.unwrap_or(u64::MAX);
        if UNIX_SECONDS.contains(&since) || UNIX_SECONDS.contains(&until) {
            return Err(BadParameter::Invalid(TIME_ERROR));
        }

        if since >= until {
            return Err(BadParameter::Invalid("since must be earlier than until"));
        }

        Ok(AuditFilter {
            by,
            actions: actions.into_iter().flat_map(|list| list.split(',')).map(str::trim).collect(),
            object: object.map(str::to_lowercase),
            times: since..until,
            after: given.number("after", 0..=u64::MAX, "after must be 0 or the number of an audit record")?,
            before: given.number("before", 1..=u64::MAX, "before must be the number of an audit record")?,
        })
    }

    /// Rejects a misspelled action, whose empty result would suggest that nothing happened.
    pub(super) fn check_actions(&self, audit: &VecDeque<AuditRecord>) -> Result<(), String> {
        let is_known = |action: &str| ACTIONS.contains(&action) || audit.iter().any(|record| record.action == action);
        let Some(unknown) = self.actions.iter().copied().find(|action| !is_known(action)) else { return Ok(()) };
        let lower = unknown.to_lowercase();
        let similar: Vec<&str> =
            ACTIONS.iter().copied().filter(|action| action.split('_').any(|word| lower.contains(word))).collect();
        let (kind, listed) = if similar.is_empty() { ("valid", ACTIONS) } else { ("similar", similar.as_slice()) };
        Err(format!("unknown action {unknown:?}; {kind} actions are {}", listed.join(", ")))
    }

    /// Returns true if a gap in the log overlaps the numbers and times of the page that ends at `next`.
    pub(super) fn spans_dropped_records(&self, audit: &VecDeque<AuditRecord>, next: Option<u64>) -> bool {
        let (after, before) =
            if self.after.is_some() { (self.after, next.or(self.before)) } else { (next, self.before) };
        let after = after.unwrap_or(0);
        let before = before.unwrap_or(u64::MAX);
        let kept = audit.iter().map(|record| (record.number, record.at.unix_ms()));
        once((0_u64, 0_u64)).chain(kept.clone()).zip(kept).any(|((low, from_ms), (high, to_ms))| {
            high.min(before).saturating_sub(low.max(after)) > 1 && from_ms < self.times.end && to_ms >= self.times.start
        })
    }

    pub(super) fn matches(&self, record: &AuditRecord) -> bool {
        self.after.is_none_or(|after| record.number > after)
            && self.before.is_none_or(|before| record.number < before)
            && self.times.contains(&record.at.unix_ms())
            && self.by.is_none_or(|by| record.by.name == by)
            && (self.actions.is_empty() || self.actions.contains(&record.action.as_str()))
            && self.object.as_deref().is_none_or(|part| record.object.to_lowercase().contains(part))
    }
}
