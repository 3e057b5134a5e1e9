//! Collects the changes of an alert rule, its fleet and its webhook, and commits them in one log entry.

use crate::{
    call::Call,
    detailed_problem::DetailedProblem,
    resources::{
        operations::{ResourceError, ResourceOperations, unchanged},
        problems::{INVALID_RESOURCE, RESOURCE_IN_USE},
    },
    undelivered::await_last_records,
    webhook_formats::pagerduty_template,
    webhook_parts as parts,
};
use rollcall_api_model::{GivenWebhook, WebhookFormat};
use rollcall_cluster::{
    ClusterRefusal, Condition, ManagedChange, ResourceBatch, ResourceChange, ResourceKey, ResourcePut, Resources,
};
use rollcall_contracts::Role;
use rollcall_http_gateway::error_response::Problem;
use rollcall_resources::{
    AlertRuleKind, DynResourceKind, FleetKind, ResourceKind, ResourceWarning, RuleKind, SinkKind,
};
use rollcall_types::ClusterTime;
use serde_json::{Map, Value};

pub(super) struct Draft<'a> {
    call: &'a Call<'a>,
    /// The name of the alert rule.
    name: &'a str,
    before: Resources,
    pub(super) after: Resources,
    pub(super) warnings: Vec<ResourceWarning>,
    changes: Vec<(Condition, ResourceChange)>,
}

fn refused<K: ResourceKind>(name: &str, refusal: ClusterRefusal) -> DetailedProblem {
    DetailedProblem::of(ResourceError::Refused(refusal), &DynResourceKind::of::<K>(), name)
}

fn set_routing_key(
    sink: &mut Map<String, Value>,
    format: Option<WebhookFormat>,
    routing_key: Option<&str>,
) -> Result<(), DetailedProblem> {
    let invalid = |why: &str| DetailedProblem::new(INVALID_RESOURCE, format!("routing_key: {why}"));
    let is_pagerduty = format == Some(WebhookFormat::Pagerduty);
    let Some(routing_key) = routing_key else {
        if is_pagerduty && !sink.get("value").is_some_and(Value::is_string) {
            return Err(invalid("the format pagerduty needs the integration key of a service"));
        }
        return Ok(());
    };

    if !is_pagerduty {
        return Err(invalid("applies only to the format pagerduty"));
    }

    let template = pagerduty_template(routing_key).ok_or_else(|| invalid("must be up to 64 letters and digits"))?;
    sink.insert("value".to_owned(), Value::String(template));
    Ok(())
}

impl<'a> Draft<'a> {
    /// Fails unless the alert rule meets the condition.
    pub(super) async fn new(call: &'a Call<'_>, name: &'a str, only_if: &Condition) -> Result<Self, Problem> {
        call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;
        let before = call.read_state(|state| state.resources().clone())?;
        if !only_if.is_met_by(before.get(&ResourceKey::new(AlertRuleKind::PATH, name)).map(|stored| stored.tag)) {
            return Err(Problem::PRECONDITION_FAILED);
        }
        Ok(Draft { call, name, after: before.clone(), before, warnings: Vec::new(), changes: Vec::new() })
    }

    fn push(&mut self, key: &ResourceKey, change: ResourceChange) {
        self.after.apply(change.clone(), ClusterTime(0));
        self.changes.push((unchanged(self.before.get(key).map(|stored| stored.tag)), change));
    }

    /// Returns true if the resource changes. Limits and references are checked here, before a test is sent.
    pub(super) fn put<K: ResourceKind>(&mut self, name: &str, body: Value) -> Result<bool, DetailedProblem> {
        let kind = DynResourceKind::of::<K>();
        let key = ResourceKey::new(K::PATH, name);
        let preview = ResourceOperations::new(self.call, &kind).preview_put(name, body);
        let (content, warning) = preview.map_err(|error| DetailedProblem::of(error, &kind, name))?;
        if let Some(missing) = content.uses.iter().find(|used| self.after.get(used).is_none()) {
            return Err(refused::<K>(name, ClusterRefusal::UsedResourceMissing { key: missing.clone() }));
        }

        let stored = self.before.get(&key).map(|stored| &stored.content);
        if stored.is_none() && self.before.count(K::PATH) >= K::COUNT_MAX as usize {
            return Err(refused::<K>(name, ClusterRefusal::TooMany { limit: K::COUNT_MAX }));
        }

        let is_changed = stored != Some(&content);
        self.warnings.extend(warning);

        // The caller's precondition applies even to an unchanged alert rule.
        if is_changed || K::PATH == AlertRuleKind::PATH {
            self.push(&key, ResourceChange::Put(ResourcePut { key: key.clone(), content, count_max: K::COUNT_MAX }));
        }

        Ok(is_changed)
    }

    /// Never changes a fleet, because other alert rules and the access of tokens may depend on it.
    pub(super) fn create_fleet(&mut self, name: &str, mut body: Value) -> Result<(), DetailedProblem> {
        let stored = self.before.get(&ResourceKey::new(FleetKind::PATH, name));
        let stored: Option<Value> = stored.and_then(|stored| serde_json::from_str(&stored.content.body.0).ok());
        if let Some((stored, fields)) = stored.as_ref().zip(body.as_object_mut()) {
            fields.insert("remark".to_owned(), stored["remark"].clone());
        }

        if self.put::<FleetKind>(name, body)? && stored.is_some() {
            let detail = format!(
                "fleet {name:?} already exists with other patterns or properties; omit them to use it as it is, or \
                 change the fleet first"
            );
            return Err(DetailedProblem::new(RESOURCE_IN_USE, detail));
        }

        Ok(())
    }

    /// Returns true if the sink or the format changes. A statement that its user has edited is kept, unless the request
    /// names a format. PagerDuty's is kept even if that format is named again, which comes with a new key.
    pub(super) fn put_webhook(&mut self, webhook: &GivenWebhook) -> Result<bool, DetailedProblem> {
        let name = self.name;
        let [sink, rule] = parts::keys(self.name);
        for key in [&sink, &rule] {
            if self.before.get(key).is_some() && !parts::is_part(&self.before, key) {
                let detail = format!("{key} already exists and is not a webhook; give the alert rule another name");
                return Err(DetailedProblem::new(RESOURCE_IN_USE, detail));
            }
        }

        let kind = DynResourceKind::of::<SinkKind>();
        let stored = self.before.get(&sink).map(|stored| kind.public_fields(&stored.content.body, Role::Admin));
        let mut stored = stored.unwrap_or_default();

        let stored_rule: Option<Map<String, Value>> = parts::body(&self.before, RuleKind::PATH, name);
        let mut old_format = parts::format_of(&self.before, name);
        let is_edited = stored_rule.is_some() && old_format.is_none();
        if parts::is_pagerduty(&self.before, name) {
            old_format = Some(WebhookFormat::Pagerduty);
        }

        let format = webhook.format.or(old_format).or(stored_rule.is_none().then_some(WebhookFormat::Json));
        let changes_format = format != old_format;
        if changes_format && webhook.format.is_some() {
            stored.remove("value");
        }

        // Like the headers, the routing key must not follow the URL to another host.
        if format == Some(WebhookFormat::Pagerduty) && parts::changes_destination(&stored, &webhook.url) {
            stored.remove("value");
        }

        set_routing_key(&mut stored, format, webhook.routing_key.as_deref())?;
        let is_changed = self.put::<SinkKind>(name, parts::sink(stored, webhook))?;

        let is_new = stored_rule.is_none();
        if let Some(format) = format
            && (changes_format || !is_edited)
        {
            self.put::<RuleKind>(name, parts::updated_rule(stored_rule.unwrap_or_default(), name, format))?;
        }

        Ok(is_changed || changes_format || is_new)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn delete(&mut self, key: &ResourceKey) {
        self.push(key, ResourceChange::Delete(key.clone()));
    }

    /// Keeps the sink if another rule uses it.
    pub(super) fn delete_webhook(&mut self) {
        for key in parts::keys(self.name).iter().rev() {
            let is_used = self.after.iter().any(|(_, stored)| stored.content.uses.contains(key));
            if parts::is_part(&self.before, key) && !is_used {
                self.delete(key);
            }
        }
    }

    pub(super) async fn commit(self) -> Result<(), DetailedProblem> {
        let Draft { call, name, before, after, changes, .. } = self;
        let kind = DynResourceKind::of::<AlertRuleKind>();
        let operations = ResourceOperations::new(call, &kind);

        // The audit record of a batch names only the kinds, but that of a single change names the resource.
        let (only_if, change) = match changes.as_slice() {
            [(only_if, ResourceChange::Put(put))] => {
                (only_if.clone(), ManagedChange::PutResource(Box::new(put.clone())))
            }
            _ => (Condition::Always, ManagedChange::ChangeResources(ResourceBatch(changes))),
        };

        let [sink, _] = parts::keys(name);
        let deletes_sink = before.get(&sink).is_some() && after.get(&sink).is_none();
        if deletes_sink {
            await_last_records(call, name).await;
        }

        let result = call.in_runtime(operations.submit(only_if, change)).await;
        result.map_err(|error| match error {
            ResourceError::Refused(ClusterRefusal::ConditionFailed) => {
                DetailedProblem::of(ResourceError::Contended, &kind, name)
            }
            other => DetailedProblem::of(other, &kind, name),
        })?;

        if deletes_sink {
            call.in_runtime(call.deps.integration.wait_until_removed(SinkKind::PATH, name)).await;
        }

        Ok(())
    }
}
