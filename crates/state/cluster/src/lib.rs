//! The cluster group's replicated state machine and the lease logic.
//!
//! Start with [`ClusterState::apply`]. Members, incarnations, placement, users and policies change only when a
//! [`ClusterCommand`] from the log is applied. The crate also has pure logic that other crates drive:
//!
//! * [`formation::decide`] decides whether a node without data bootstraps a cluster.
//! * [`planner`] and [`rebalance`] assign replicas to nodes, and [`voters`] chooses the cluster group's voters.
//! * [`health`] judges leaders and replicas by their progress.
//! * [`tolerance`] computes which failures the cluster survives.
//! * [`LeaseTable`] and [`NodeLease`] decide which nodes are dead and which may serve.
//! * [`ClusterClock`] tracks cluster time.
//! * [`CompiledPolicies`] authorizes requests.
//!
//! The crate must stay deterministic: it does no I/O or logging and reads no clocks or random numbers.

#![forbid(unsafe_code)]

mod access;
mod clock;
mod command;
mod condition;
mod deadlines;
mod format;
pub mod formation;
pub mod health;
mod inbox_groups;
pub mod invariants;
mod lease;
mod lease_terms;
mod limits;
mod liveness;
mod member;
mod membership;
mod outcome;
pub mod planner;
mod policy;
pub mod rebalance;
mod rejoin;
mod resources;
mod restore;
mod role;
mod saved_clocks;
mod state;
pub mod tolerance;
pub mod voters;

pub use access::api_token::{ApiToken, SignIn, TOKEN_HASH_BYTES, TOKEN_REMARK_BYTES_MAX};
pub use access::audit::{AUDIT_RECORDS_MAX, Actor, AuditRecord};
pub use access::certificates::{
    AUTHORITIES_MAX, Authority, CertificateState, DEVICE_CERTIFICATES_MAX, DeviceCertificate,
};
pub use access::deleted_users::DeletedUsers;
pub use access::managed::{AuditAction, ManagedChange, ManagedRequest, NOTE_BYTES_MAX, PasswordHash};
pub use access::password_history::{
    PasswordHistory, PasswordId, PasswordRotation, PasswordStatus, PreviousPassword, UserPasswords,
};
pub use access::policy_import::{PolicyImport, PolicyImportPlan, PolicyImportResult};
pub use access::policy_set::{PolicyChange, PolicySet};
pub use access::restriction::{FLEET_KIND, Restriction, RestrictionError, RouteDenial, Scope, Scopes};
pub use access::revocation_lists::{
    IssuedSerial, IssuerId, RevocationList, RevocationListUpdate, RevocationLists, SERIAL_BYTES, Serial, SerialSet,
};
pub use access::scram_keys::{SCRAM_KEY_BYTES, ScramKeys};
pub use access::user::{USERNAME_BYTES_MAX, User, UserError};
pub use access::user_batch::{UserBatch, UserChange};
pub use access::user_import::{
    HashUpgrade, UserCredentials, UserImport, UserImportResult, foreign_hash, mark_foreign_hash,
};
pub use access::verifiers::{
    PasswordVerifier, PasswordVerifiers, UserVerifier, VerifierChange, VerifierKeyId, WrappedVerifierKey,
};
pub use access::{AccessState, BLOCK_RULES_MAX, SIGN_INS_MAX, SIGN_INS_PER_PERSON_MAX, TOKENS_MAX};
pub use clock::{ClockReading, ClusterClock};
pub use command::{BootstrapError, ClusterBootstrap, ClusterChange, ClusterCommand};
pub use condition::{CONDITION_TAGS_MAX, Condition};
pub use deadlines::{EndTime, MUTE_KIND, WrittenOffsets};
pub use format::SnapshotSection;
pub use formation::{BootstrapDecision, BootstrapPlan, FormedCluster, Hello, KnownMember, SeedResponse};
pub use inbox_groups::InboxGroups;
pub use lease::{
    ActiveSilence, LeaseDecision, LeaseState, LeaseTable, NodeLease, PeerLiveness, ReceivedHeartbeat,
    UNRESPONSIVE_GRACE_MS,
};
pub use lease_terms::{
    CLOCK_GRANULARITY_MS, CLOCK_RATE_ERROR_PER_MILLE, LEASE_MS_MAX, LEASE_MS_MIN, LeaseTerms, LeaseTermsError,
    MARGIN_MS_MAX,
};
pub use limits::{MEMBERS_MAX, POLICIES_MAX, POLICIES_MAX_FORMAT_7, REPLICAS_MAX, USERS_MAX, USERS_MAX_FORMAT_7};
pub use liveness::{Liveness, LivenessChange, ProcessIdentity, Registration, Silence};
pub use member::{BootstrapMember, DirectoryId, Member, NodeAddresses};
pub use outcome::{ClusterOutcome, ClusterRefusal};
pub use policy::{
    ANONYMOUS_CLIENTS, AccessRequest, AclClaim, Action, AnonymousAccess, BLOCK_EXCLUDES_MAX, BlockKind, BlockRule,
    CertificateFields, CompiledBlockRules, CompiledPolicies, CredentialRules, DEFAULT_POLICY, DecidedBy, Decision,
    Effect, KeptAccess, MOSQUITTO_VARIABLE_HINT, MessageChanges, Modifier, Network, Policy, PolicyError,
    ProposedPolicies, PublishProbe, RESERVED_TOPICS, RetainCondition, UNCONFINED_PREFIX, UnreachablePolicy,
    client_address, has_mosquitto_variable, lifted_confinements, names_point_to_point, target_client,
    unreachable_policies,
};
pub use rejoin::{RejoinRejection, RejoinRequest};
pub use resources::change::{
    RESOURCE_BATCH_MAX, RESOURCE_BYTES_MAX, RESOURCE_USES_MAX, RESOURCES_PER_KIND_MAX, ResourceBatch, ResourceChange,
    ResourcePut,
};
pub use resources::{ResourceBody, ResourceContent, ResourceKey, ResourceSet, Resources, StoredResource};
pub use restore::{RestoreProgress, RestoreStep, RestoredItem};
pub use role::Role;
pub use saved_clocks::{DOWNTIME_MS_MAX, Downtime, MachineTime, SavedClocks};
pub use state::limit_changes::LIMITS_KIND;
pub use state::topology::MissingRedundancy;
pub use state::{ClusterSettings, ClusterState};
