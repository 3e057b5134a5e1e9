//! Error responses of the resource endpoints. Their details name fields and resources, so they are built at run time.

use super::operations::ResourceError;
use crate::{caller::refusal_problem, detailed_problem::DetailedProblem};
use actix_http::StatusCode;
use rollcall_cluster::{ClusterRefusal, RESOURCE_USES_MAX};
use rollcall_http_gateway::error_response::Problem;
use rollcall_resources::DynResourceKind;

pub(crate) const INVALID_RESOURCE: Problem = Problem::invalid("invalid_resource", "the resource is invalid");
pub(crate) const CHANGE_PENDING: Problem = Problem::unavailable(
    "change_pending",
    "an earlier change of this sink is still in progress, which takes longer after a node has failed; this change was \
     not applied, so retry it",
);
pub(crate) const UNKNOWN_RESOURCE: Problem =
    Problem::new(StatusCode::NOT_FOUND, "unknown_resource", "there is no resource with this name");
pub(crate) const RESOURCE_IN_USE: Problem =
    Problem::new(StatusCode::CONFLICT, "resource_in_use", "another resource uses this one");
const USED_RESOURCE_MISSING: Problem =
    Problem::new(StatusCode::CONFLICT, "used_resource_missing", "this resource uses one that does not exist");

impl DetailedProblem {
    pub(crate) fn of(error: ResourceError, kind: &DynResourceKind, name: &str) -> Self {
        let DynResourceKind { singular, path, .. } = kind;
        let (problem, detail) = match error {
            ResourceError::RoleTooLow => return Problem::ROLE_TOO_LOW.into(),
            ResourceError::NoQuorum => return Problem::NO_QUORUM.into(),
            ResourceError::NotProposed => {
                (Problem::NO_QUORUM, "timed out waiting for a quorum; the change was not applied".to_owned())
            }
            ResourceError::ChangePending => return CHANGE_PENDING.into(),
            ResourceError::Contended => (
                CHANGE_PENDING,
                format!("other requests keep changing {singular} {name:?}; this change was not applied, so retry it"),
            ),
            ResourceError::Invalid(invalid) => (INVALID_RESOURCE, invalid.to_string()),
            ResourceError::FormatNotAdopted(version) => (
                Problem::OLDER_MEMBERS,
                format!(
                    "cannot change {path} until the cluster uses stored format {version}; upgrade all nodes, restart \
                     them without cluster.keep_way_back, and start or remove any node that is down"
                ),
            ),
            ResourceError::Refused(ClusterRefusal::UnknownResource) => {
                (UNKNOWN_RESOURCE, format!("there is no {singular} named {name:?}"))
            }
            ResourceError::Refused(ClusterRefusal::ResourceInUse { by }) => {
                (RESOURCE_IN_USE, format!("{singular} {name:?} is used by {by}; change or delete that first"))
            }
            ResourceError::Refused(ClusterRefusal::UsedResourceMissing { key }) => (
                USED_RESOURCE_MISSING,
                format!("{singular} {name:?} uses {key}, which does not exist; create it first"),
            ),
            ResourceError::Refused(ClusterRefusal::TooMany { limit }) => {
                (Problem::LIMIT_REACHED, format!("the limit of {limit} {path} is reached; delete one first"))
            }
            // The size of the body was checked before.
            ResourceError::Refused(ClusterRefusal::ResourceTooLarge) => {
                (INVALID_RESOURCE, format!("body: refers to more than {RESOURCE_USES_MAX} other resources"))
            }
            ResourceError::Refused(refusal) => return refusal_problem(&refusal).into(),
        };

        DetailedProblem::new(problem, detail)
    }
}
