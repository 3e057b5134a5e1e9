//! Lists, reads, writes and deletes resources of any kind, independently of HTTP. All checks are made here, so that
//! every API on top of these operations enforces the same rules.

use super::warning::warning_response;
use crate::{call::Call, review::Review};
use rollcall_api_model::Resource;
use rollcall_cluster::{
    ClusterOutcome, ClusterRefusal, ClusterState, Condition, ManagedChange, ResourceContent, ResourceKey, ResourcePut,
    StoredResource,
};
use rollcall_contracts::{AccessChangeRequest, AccessControl, Account, Role};
use rollcall_resources::integration::DIALECT_NOT_NAMED;
use rollcall_resources::{
    DynResourceKind, FleetKind, InvalidResource, LimitsKind, NodeLimits, ResourceKind as _, ResourceSnapshot,
    ResourceWarning, ResourceWrite,
    integration::{IntegrationAdmin, IntegrationError},
    validate_resource_name,
};
use serde::Serialize;
use serde_json::{Map, Value};

/// How often a write is repeated because a concurrent one came first.
const CONFLICTS_MAX: usize = 64;

/// A resource without its secrets. [`ResourceOperations::put`] accepts its JSON unchanged.
#[derive(Serialize, Debug)]
pub(crate) struct ResourceView {
    #[serde(flatten)]
    pub(crate) body: Resource,
    #[serde(skip)]
    pub(crate) tag: u64,
}

#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) is_new: bool,
    pub(crate) resource: ResourceView,
}

struct PreparedPut {
    put: ResourcePut,
    only_if: Condition,
    is_new: bool,
    /// Set if the write does not keep a stored secret that it omits.
    warning: Option<ResourceWarning>,
}

impl PreparedPut {
    /// Rejects a write that would delete a secret without naming it.
    fn keeping_secrets(self) -> Result<Self, ResourceError> {
        match &self.warning {
            Some(lost) => Err(ResourceError::Invalid(InvalidResource::new(&lost.field, &lost.message))),
            None => Ok(self),
        }
    }
}

/// Why an operation failed. Nothing was changed, except possibly after `NoQuorum`.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum ResourceError {
    RoleTooLow,
    Invalid(InvalidResource),
    /// The cluster has not adopted the format version that the change needs.
    FormatNotAdopted(u8),
    Refused(ClusterRefusal),
    NoQuorum,
    /// No quorum responded before the change was proposed.
    NotProposed,
    /// An earlier change of the sink has not reached all inbox groups.
    ChangePending,
    /// A concurrent write came first in every attempt.
    Contended,
}

/// The operations of one caller on one kind.
pub(crate) struct ResourceOperations<'a> {
    pub(crate) kind: &'a DynResourceKind,
    pub(crate) access: &'a dyn AccessControl,
    pub(crate) caller: &'a Account,
    /// The caller's network address, for the audit log.
    pub(crate) source: &'a str,
    /// Checks and commits the changes of a request. Without it, they go directly to `access`.
    pub(crate) review: Option<&'a Review<'a>>,
    /// An override must be valid together with these.
    pub(crate) limits: Option<&'a NodeLimits>,
}

impl<'a> ResourceOperations<'a> {
    pub(crate) fn new(call: &'a Call<'_>, kind: &'a DynResourceKind) -> Self {
        let caller = call.caller.account();
        let source = call.caller.source();
        let limits = (kind.path == LimitsKind::PATH).then_some(&call.deps.limits);
        ResourceOperations { kind, access: &*call.deps.access, caller, source, review: Some(&call.review), limits }
    }

    /// Returns all resources, sorted by name.
    pub(crate) fn list(&self) -> Result<Vec<ResourceView>, ResourceError> {
        self.require(self.kind.read_role)?;
        let set = self.read(|state| state.resources().of_kind(self.kind.path).cloned())?.unwrap_or_default();
        let snapshot = self.snapshot()?;
        let mut views: Vec<_> = set.by_name().iter().map(|(name, stored)| self.view(name, stored, &snapshot)).collect();
        // This one is for the author of a statement. In a list it would mark most rules of earlier releases.
        views.iter_mut().for_each(|view| view.body.warnings.retain(|warning| warning.code != DIALECT_NOT_NAMED));
        Ok(views.into_iter().filter_map(|view| self.within_fleets(view)).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Result<ResourceView, ResourceError> {
        self.require(self.kind.read_role)?;
        self.within_fleets(self.current_view(name)?).ok_or(ResourceError::Refused(ClusterRefusal::UnknownResource))
    }

    /// A caller that is limited to fleets sees only those, and the resources that belong to one of them.
    fn within_fleets(&self, mut view: ResourceView) -> Option<ResourceView> {
        let Some(fleets) = &self.caller.restriction.fleets else { return Some(view) };
        // A warning can name another fleet.
        view.body.warnings.clear();
        let is_fleet = self.kind.path == FleetKind::PATH;
        let fleet = if is_fleet { view.body.name.as_str() } else { view.body.fields.get("fleet")?.as_str()? };
        fleets.contains(fleet).then_some(view)
    }

    /// Creates or replaces a resource. On success it is in effect on this node.
    ///
    /// `sinks` is set for a sink, which is replaced only after its previous change has reached all inbox groups.
    pub(crate) async fn put(
        &self,
        name: &str,
        body: Value,
        only_if: Condition,
        sinks: Option<&dyn IntegrationAdmin>,
    ) -> Result<Written, ResourceError> {
        self.require(self.kind.write_role)?;
        for _ in 0..CONFLICTS_MAX {
            // The write depends on the stored version, which may just have been written through another node.
            self.access.catch_up().await.map_err(|_| ResourceError::NotProposed)?;

            let tag = self.stored(name)?.map(|stored| stored.tag);
            let is_met = only_if.is_met_by(tag);
            let mut condition = only_if.clone();
            if let Some(sinks) = sinks {
                self.validate_put(name, body.clone(), only_if.clone())?;
                sinks.wait_until_writable(name).await.map_err(|error| match error {
                    IntegrationError::ChangePending => ResourceError::ChangePending,
                    _ => ResourceError::NotProposed,
                })?;

                if is_met {
                    condition = unchanged(tag);
                }
            }

            match self.put_once(name, body.clone(), condition).await {
                // Only the caller's own condition may fail the request.
                Err(ResourceError::Refused(ClusterRefusal::ConditionFailed)) if is_met => {}
                result => return result,
            }
        }

        Err(ResourceError::Contended)
    }

    async fn put_once(&self, name: &str, body: Value, only_if: Condition) -> Result<Written, ResourceError> {
        let PreparedPut { put, only_if, is_new, .. } = self.prepare_put(name, body, only_if)?.keeping_secrets()?;
        self.submit(only_if, ManagedChange::PutResource(Box::new(put))).await?;
        Ok(Written { is_new, resource: self.current_view(name)? })
    }

    /// Validates a body as [`Self::put`] does. It may refer to resources that do not exist yet.
    pub(crate) fn validate_put(
        &self,
        name: &str,
        body: Value,
        only_if: Condition,
    ) -> Result<ManagedChange, ResourceError> {
        let put = self.prepare_put(name, body, only_if)?.keeping_secrets()?.put;
        self.require_format(put.content.format).map(|()| ManagedChange::PutResource(Box::new(put)))
    }

    /// Returns what [`Self::put`] would store, including the secrets that it would keep, and a warning about any others.
    pub(crate) fn preview_put(
        &self,
        name: &str,
        body: Value,
    ) -> Result<(ResourceContent, Option<ResourceWarning>), ResourceError> {
        self.prepare_put(name, body, Condition::Always).map(|prepared| (prepared.put.content, prepared.warning))
    }

    fn prepare_put(&self, name: &str, body: Value, mut only_if: Condition) -> Result<PreparedPut, ResourceError> {
        self.require(self.kind.write_role)?;
        validate_resource_name(name).map_err(ResourceError::Invalid)?;

        let mut fields = body_fields(name, body).map_err(ResourceError::Invalid)?;
        let stored = self.stored(name)?;
        let stored_body = stored.as_ref().map(|stored| &stored.content.body);

        let cluster_id = self.read(|state| state.settings().map(|settings| settings.cluster_id.clone()))?;
        let public = stored_body.map(|body| self.kind.public_fields(body, self.caller.role)).unwrap_or_default();
        let write = ResourceWrite {
            name,
            cluster_id: cluster_id.as_deref().unwrap_or_default(),
            now_ms: self.access.wall_time().unix_ms(),
            stored: &public,
        };
        (self.kind.complete)(&mut fields, &write);

        let given = fields.clone();
        let kept = self.kind.keep_omitted_secrets(&mut fields, stored_body);
        if kept.depends_on_stored {
            // Require the version that was just read. Otherwise this write could undo a concurrent change of a secret.
            let tag = stored.as_ref().map(|stored| stored.tag);
            if !only_if.is_met_by(tag) {
                return Err(ResourceError::Refused(ClusterRefusal::ConditionFailed));
            }
            only_if = unchanged(tag);
        }

        let warning = withheld_secrets_warning(&kept.withheld);
        let content = self.validate(fields, given).map_err(|mut error| {
            error.problem.extend(warning.iter().map(|warning| format!("; {}", warning.message)));
            ResourceError::Invalid(error)
        })?;

        if let Some(limits) = self.limits {
            let nodes = self.read(|state| state.members().len())?;
            limits.validate(&content.body, nodes).map_err(ResourceError::Invalid)?;
        }

        let put = ResourcePut { key: self.key(name), content, count_max: self.kind.count_max };
        Ok(PreparedPut { put, only_if, is_new: stored.is_none(), warning })
    }

    pub(crate) async fn delete(&self, name: &str, only_if: Condition) -> Result<(), ResourceError> {
        self.require(self.kind.write_role)?;
        // No resource has an invalid name, so keep it out of the log.
        validate_resource_name(name).map_err(|_| ResourceError::Refused(ClusterRefusal::UnknownResource))?;
        self.submit(only_if, ManagedChange::DeleteResource(self.key(name))).await
    }

    pub(crate) async fn submit(&self, only_if: Condition, change: ManagedChange) -> Result<(), ResourceError> {
        // A leader of an earlier release cannot decode the change, so the request would time out instead of failing.
        self.require_format(change.format_version())?;

        let requested_by = self.caller.username.clone();
        let source = self.source.to_owned();
        let request = AccessChangeRequest { requested_by, source, only_if, change };
        let outcome = match self.review {
            Some(review) => review.commit(request).await,
            None => self.access.change(request).await,
        };

        match outcome {
            Ok(ClusterOutcome::Refused(refusal)) => Err(ResourceError::Refused(refusal)),
            Ok(_) => Ok(()),
            Err(_) => Err(ResourceError::NoQuorum),
        }
    }

    fn require_format(&self, format: u8) -> Result<(), ResourceError> {
        self.read(|state| state.ensure_format_adopted(format))?.map_err(|_| ResourceError::FormatNotAdopted(format))
    }

    fn require(&self, role: Role) -> Result<(), ResourceError> {
        if self.caller.role >= role { Ok(()) } else { Err(ResourceError::RoleTooLow) }
    }

    fn key(&self, name: &str) -> ResourceKey {
        ResourceKey::new(self.kind.path, name)
    }

    fn read<R>(&self, look: impl Fn(&ClusterState) -> R) -> Result<R, ResourceError> {
        let mut seen = None;
        self.access.inspect_state(&mut |state| seen = Some(look(state)));
        seen.ok_or(ResourceError::Refused(ClusterRefusal::NotFormed))
    }

    /// Validates `fields`, which are the `given` ones and the kept secrets. The caller cannot see those, so the error
    /// names them if they are its cause.
    fn validate(
        &self,
        fields: Map<String, Value>,
        given: Map<String, Value>,
    ) -> Result<ResourceContent, InvalidResource> {
        let kept = fields.keys().filter(|field| !given.contains_key(*field));
        let removals = kept.map(|field| format!("\"{field}\": null")).collect::<Vec<_>>().join(", ");
        self.kind.validate(&Value::Object(fields)).map_err(|mut error| {
            if !removals.is_empty() && self.kind.validate(&Value::Object(given)).is_ok() {
                error.problem += &format!(". Stored secrets are kept unless the body removes them with {removals}");
            }
            error
        })
    }

    fn stored(&self, name: &str) -> Result<Option<StoredResource>, ResourceError> {
        self.read(|state| state.resources().get(&self.key(name)).cloned())
    }

    fn current_view(&self, name: &str) -> Result<ResourceView, ResourceError> {
        let stored = self.stored(name)?.ok_or(ResourceError::Refused(ClusterRefusal::UnknownResource))?;
        Ok(self.view(name, &stored, &self.snapshot()?))
    }

    fn snapshot(&self) -> Result<ResourceSnapshot, ResourceError> {
        self.read(|state| state.resources().clone()).map(ResourceSnapshot::new)
    }

    fn view(&self, name: &str, stored: &StoredResource, snapshot: &ResourceSnapshot) -> ResourceView {
        // A token with scope `plan` has role `admin`, but must not read the secret parts of URLs.
        let reader = if self.caller.restriction.is_unrestricted() { self.caller.role } else { Role::Viewer };
        let fields = self.kind.public_fields(&stored.content.body, reader);
        let warnings = (self.kind.warnings)(name, &stored.content.body, snapshot);
        let warnings = warnings.into_iter().map(warning_response).collect();
        let body = Resource { name: name.to_owned(), revision: stored.revision, fields, warnings };
        ResourceView { body, tag: stored.tag }
    }
}

/// Returns the condition that a resource still has this tag, or still does not exist.
pub(crate) fn unchanged(tag: Option<u64>) -> Condition {
    tag.map_or(Condition::Absent, |tag| Condition::Tagged(vec![tag]))
}

fn withheld_secrets_warning(fields: &[&str]) -> Option<ResourceWarning> {
    let message = format!(
        "stored secrets are not kept when the type, host, port or options change or TLS is weakened; give {} again, \
         or null to remove a secret",
        fields.join(" and ")
    );
    Some(ResourceWarning::new("secrets_not_kept", *fields.first()?, message))
}

/// Removes the fields that a [`ResourceView`] adds to a body.
fn body_fields(name: &str, body: Value) -> Result<Map<String, Value>, InvalidResource> {
    let Value::Object(mut fields) = body else { return Err(InvalidResource::new("", "expected a JSON object")) };
    if fields.remove("name").is_some_and(|other| other != name) {
        return Err(InvalidResource::new("name", format_args!("must be {name:?}, as in the path, or be omitted")));
    }
    fields.remove("revision");
    fields.remove("warnings");
    Ok(fields)
}
