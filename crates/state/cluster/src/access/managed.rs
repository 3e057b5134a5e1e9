//! Changes requested through the management API. Each has an actor and a precondition, and is written to the audit log.

use crate::{
    Actor, ApiToken, Authority, BlockRule, CertificateState, Condition, DeviceCertificate, PasswordRotation, Policy,
    PolicyImport, PolicySet, ResourceBatch, ResourceKey, ResourcePut, RevocationListUpdate, Role, ScramKeys, User,
    UserBatch, UserImport,
};
use rollcall_types::{NodeId, formats};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ManagedRequest {
    pub by: Actor,
    /// A random request id. It detects the retry of a proposal whose outcome was unknown.
    pub request: u64,
    pub only_if: Condition,
    pub change: ManagedChange,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ManagedChange {
    /// Adds or replaces a user.
    PutUser(User),
    SetUserRole {
        username: String,
        role: Role,
    },
    SetUserPassword {
        username: String,
        password_hash: PasswordHash,
    },
    DeleteUser {
        username: String,
    },
    /// Replaces the policy with the same name in place, or appends it. If [`Policy::default_policy`] is last, a new
    /// policy is inserted before it.
    PutPolicy(Box<Policy>),
    DeletePolicy {
        name: String,
    },
    /// Moves a policy within the evaluation order.
    MovePolicy {
        name: String,
        /// The new 0-based position. A value past the end moves the policy to the end.
        to: u32,
    },
    /// Adds or replaces a block rule.
    PutBlockRule(Box<BlockRule>),
    DeleteBlockRule {
        name: String,
    },
    AddToken(Box<ApiToken>),
    DeleteToken {
        id: String,
    },
    /// Marks a member as leaving the cluster.
    Leave {
        node: NodeId,
    },
    /// Writes only an audit record, for an operator action that does not change the cluster state. The record is
    /// written before the action runs.
    Note {
        deed: AuditAction,
        object: String,
        /// A description of the action. It must not contain secrets.
        detail: String,
    },
    /// Starts or ends the drain of a member. A drained node stays a member, but serves no clients and leads no group.
    Drain {
        node: NodeId,
        drain: bool,
    },
    /// Sets a user's SCRAM-SHA-256 keys, unless the password has changed since they were derived.
    SetScramKeys {
        username: String,
        /// The hash of the password that the keys were derived from.
        password_hash: PasswordHash,
        keys: ScramKeys,
    },
    RegisterAuthority {
        id: String,
        authority: Box<Authority>,
    },
    SetAuthorityActive {
        id: String,
        active: bool,
    },
    /// Deletes a certificate authority, unless it signed a registered certificate.
    DeleteAuthority {
        id: String,
    },
    RegisterCertificate {
        id: String,
        certificate: Box<DeviceCertificate>,
    },
    SetCertificateState {
        id: String,
        state: CertificateState,
    },
    DeleteCertificate {
        id: String,
    },
    /// This variant and those below were added in format version 7.
    PutResource(Box<ResourcePut>),
    /// Deletes a resource, unless another one uses it.
    DeleteResource(ResourceKey),
    /// Changes several resources atomically, with one audit record.
    ChangeResources(ResourceBatch),
    /// Adds the users that do not exist yet, with one audit record.
    ImportUsers(UserImport),
    /// Stores a set of policies atomically. It is refused with `ConditionFailed` if a differing set must be kept.
    ImportPolicies(PolicyImport),
    /// Added in format version 8.
    SetPolicies(PolicySet),
    /// Deletes those of the named users that exist, atomically and with one audit record.
    DeleteUsers(BTreeSet<String>),
    ChangeUsers(UserBatch),
    /// Replaces the whole policy list. Its precondition refers to [`crate::ClusterState::policies_tag`].
    ReplacePolicies(Vec<Policy>),
    /// This variant and the next were added in format version 9.
    PutRevocationList(Box<RevocationListUpdate>),
    DeleteRevocationList {
        id: String,
    },
    /// Sets the replication factor. The planner then adds or removes replicas. Added in format version 10.
    SetReplicas {
        replicas: u8,
    },
    /// This variant and the next were added in format version 11.
    RotatePassword(Box<PasswordRotation>),
    EndPasswordOverlap {
        username: String,
    },
}

/// An operator action that is audited here but carried out elsewhere. This type is stored: add variants only at the
/// end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AuditAction {
    /// Closes a client's connection.
    KickClient,
    /// Closes a client's connection and deletes its session.
    DeleteSession,
    Subscribe,
    Unsubscribe,
    DeleteRetained,
    TakeBackup,
    SetLogLevel,
    RetryDeadLetters,
    DeleteDeadLetters,
    PutDeviceIdentity,
    DeleteDeviceIdentity,
    ImportDeviceIdentities,
    ReadDeviceKeys,
    StartRebalance,
    CancelRebalance,
    TestConnection,
    /// Moves a sink's blocking record to its dead letters.
    SkipRecord,
    ResyncSink,
    RetireDevices,
    /// Compares the passwords or secrets of a manifest with the stored ones.
    CompareSecrets,
    RefreshLogins,
    /// A caller has stored a backup. The state also keeps the time of the last one.
    ConfirmBackup,
    DecommissionDevice,
}

impl AuditAction {
    /// Returns the name used in the audit log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            AuditAction::KickClient => "kick_client",
            AuditAction::DeleteSession => "delete_session",
            AuditAction::Subscribe => "subscribe",
            AuditAction::Unsubscribe => "unsubscribe",
            AuditAction::DeleteRetained => "delete_retained",
            AuditAction::TakeBackup => "take_backup",
            AuditAction::ConfirmBackup => "confirm_backup",
            AuditAction::SetLogLevel => "set_log_level",
            AuditAction::RetryDeadLetters => "retry_dead_letters",
            AuditAction::DeleteDeadLetters => "delete_dead_letters",
            AuditAction::PutDeviceIdentity => "put_device_identity",
            AuditAction::DeleteDeviceIdentity => "delete_device_identity",
            AuditAction::ImportDeviceIdentities => "import_device_identities",
            AuditAction::ReadDeviceKeys => "read_device_keys",
            AuditAction::StartRebalance => "start_rebalance",
            AuditAction::CancelRebalance => "cancel_rebalance",
            AuditAction::TestConnection => "test_connection",
            AuditAction::SkipRecord => "skip_record",
            AuditAction::ResyncSink => "resync_sink",
            AuditAction::CompareSecrets => "compare_secrets",
            AuditAction::RetireDevices => "retire_devices",
            AuditAction::RefreshLogins => "refresh_logins",
            AuditAction::DecommissionDevice => "decommission_device",
        }
    }
}

/// The length at which the texts of a [`ManagedChange::Note`] are truncated. All replicas must use the same value.
pub const NOTE_BYTES_MAX: usize = 256;

/// Marks the cut, because a partial name can be another object's name.
pub(crate) fn truncate_note(text: &str, format: u8) -> String {
    let mark = if text.len() > NOTE_BYTES_MAX && format >= formats::AUDIT_TRUNCATION_MARKS { "…" } else { "" };
    format!("{}{mark}", &text[..text.floor_char_boundary(NOTE_BYTES_MAX - mark.len())])
}

/// A password hash that `Debug` does not print.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PasswordHash(pub String);

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordHash(…)")
    }
}

impl ManagedChange {
    /// Creates a note of bounded size. A long text keeps one character too many, so that replicas mark it as truncated.
    #[must_use]
    pub fn note(action: AuditAction, object: &str, detail: &str) -> Self {
        let bounded = |text: &str| text[..text.ceil_char_boundary(NOTE_BYTES_MAX + 1)].to_owned();
        ManagedChange::Note { deed: action, object: bounded(object), detail: bounded(detail) }
    }

    /// Returns the format that the cluster must have adopted for this change.
    #[must_use]
    pub fn format_version(&self) -> u8 {
        match self {
            ManagedChange::PutResource(put) => put.content.format_version(),
            ManagedChange::ChangeResources(batch) => batch.format_version(),
            ManagedChange::RotatePassword(_) | ManagedChange::EndPasswordOverlap { .. } => formats::PASSWORD_ROTATION,
            _ => formats::MIN_SERVING_FORMAT,
        }
    }

    #[must_use]
    pub fn changes_resources(&self) -> bool {
        matches!(self, Self::PutResource(_) | Self::DeleteResource(_) | Self::ChangeResources(_))
    }

    /// Returns the name of the operation for the audit log.
    #[must_use]
    pub fn action(&self) -> &'static str {
        match self {
            ManagedChange::PutUser(_) => "put_user",
            ManagedChange::SetUserRole { .. } => "set_user_role",
            ManagedChange::SetUserPassword { .. } => "set_user_password",
            ManagedChange::RotatePassword(_) => "rotate_password",
            ManagedChange::EndPasswordOverlap { .. } => "end_password_overlap",
            ManagedChange::DeleteUser { .. } => "delete_user",
            ManagedChange::PutPolicy(_) => "put_policy",
            ManagedChange::DeletePolicy { .. } => "delete_policy",
            ManagedChange::MovePolicy { .. } => "move_policy",
            ManagedChange::PutBlockRule(_) => "put_block_rule",
            ManagedChange::DeleteBlockRule { .. } => "delete_block_rule",
            ManagedChange::AddToken(token) if token.sign_in.is_some() => "sign_in",
            ManagedChange::AddToken(_) => "add_token",
            ManagedChange::DeleteToken { .. } => "delete_token",
            ManagedChange::Leave { .. } => "leave",
            ManagedChange::SetReplicas { .. } => "set_replicas",
            ManagedChange::Note { deed, .. } => deed.name(),
            ManagedChange::Drain { drain: true, .. } => "drain",
            ManagedChange::Drain { drain: false, .. } => "undrain",
            ManagedChange::SetScramKeys { .. } => "set_scram_keys",
            ManagedChange::RegisterAuthority { .. } => "register_authority",
            ManagedChange::SetAuthorityActive { .. } => "set_authority_active",
            ManagedChange::DeleteAuthority { .. } => "delete_authority",
            ManagedChange::RegisterCertificate { .. } => "register_certificate",
            ManagedChange::SetCertificateState { .. } => "set_certificate_state",
            ManagedChange::DeleteCertificate { .. } => "delete_certificate",
            ManagedChange::PutRevocationList(_) => "put_revocation_list",
            ManagedChange::DeleteRevocationList { .. } => "delete_revocation_list",
            ManagedChange::PutResource(_) => "put_resource",
            ManagedChange::DeleteResource(_) => "delete_resource",
            ManagedChange::ChangeResources(_) => "change_resources",
            ManagedChange::ImportUsers(_) => "import_users",
            ManagedChange::ImportPolicies(_) => "import_policies",
            ManagedChange::SetPolicies(_) => "set_policies",
            ManagedChange::DeleteUsers(_) => "delete_users",
            ManagedChange::ChangeUsers(_) => "change_users",
            ManagedChange::ReplacePolicies(_) => "replace_policies",
        }
    }

    /// Returns the name or id of the affected object for the audit log.
    #[must_use]
    pub fn object(&self, format: u8) -> String {
        match self {
            ManagedChange::PutUser(user) => user.username.clone(),
            ManagedChange::RotatePassword(rotation) => rotation.username.clone(),
            ManagedChange::SetUserRole { username, .. }
            | ManagedChange::EndPasswordOverlap { username }
            | ManagedChange::SetUserPassword { username, .. }
            | ManagedChange::DeleteUser { username }
            | ManagedChange::SetScramKeys { username, .. } => username.clone(),
            ManagedChange::PutPolicy(policy) => policy.name.clone(),
            ManagedChange::DeletePolicy { name }
            | ManagedChange::MovePolicy { name, .. }
            | ManagedChange::DeleteBlockRule { name } => name.clone(),
            ManagedChange::PutBlockRule(rule) => rule.name.clone(),
            ManagedChange::AddToken(token) => token.id.clone(),
            ManagedChange::DeleteToken { id }
            | ManagedChange::RegisterAuthority { id, .. }
            | ManagedChange::SetAuthorityActive { id, .. }
            | ManagedChange::DeleteAuthority { id }
            | ManagedChange::RegisterCertificate { id, .. }
            | ManagedChange::SetCertificateState { id, .. }
            | ManagedChange::DeleteRevocationList { id }
            | ManagedChange::DeleteCertificate { id } => id.clone(),
            ManagedChange::PutRevocationList(update) => update.list.id.clone(),
            ManagedChange::Leave { node } | ManagedChange::Drain { node, .. } => node.to_string(),
            ManagedChange::SetReplicas { .. } => "cluster".to_owned(),
            ManagedChange::Note { object, .. } => truncate_note(object, format),
            ManagedChange::PutResource(put) => put.key.to_string(),
            ManagedChange::DeleteResource(key) => key.to_string(),
            ManagedChange::ChangeResources(batch) => truncate_note(&batch.kinds(), format),
            ManagedChange::ImportUsers(import) => {
                import.users.first().map(|user| user.username.clone()).unwrap_or_default()
            }
            ManagedChange::ImportPolicies(import) => truncate_note(&import.prefix, format),
            ManagedChange::DeleteUsers(names) => {
                truncate_note(&names.iter().map(String::as_str).collect::<Vec<_>>().join(", "), format)
            }
            ManagedChange::ChangeUsers(batch) => {
                truncate_note(&batch.usernames().collect::<Vec<_>>().join(", "), format)
            }
            ManagedChange::SetPolicies(PolicySet { policies, .. }) | ManagedChange::ReplacePolicies(policies) => {
                truncate_note(
                    &policies.iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>().join(", "),
                    format,
                )
            }
        }
    }

    /// Returns a description for the audit log. It never contains secrets.
    #[must_use]
    pub fn detail(&self, format: u8) -> String {
        match self {
            ManagedChange::PutUser(user) => format!("role {}", user.role.name()),
            ManagedChange::SetUserRole { role, .. } => format!("role {}", role.name()),
            ManagedChange::RotatePassword(rotation) => {
                let role = rotation.role.map(|role| format!("role {}, ", role.name())).unwrap_or_default();
                format!("{role}overlap until {} (Unix ms)", rotation.overlap_ends_at.unix_ms())
            }
            ManagedChange::PutPolicy(policy) => {
                let effect = match policy.effect {
                    crate::Effect::Allow => "allow",
                    crate::Effect::Deny => "deny",
                };
                format!("{effect} {} actions on {} resources", policy.actions.len(), policy.resources.len())
            }
            ManagedChange::SetReplicas { replicas } => format!("to {replicas}"),
            ManagedChange::MovePolicy { to, .. } => format!("to place {to}"),
            ManagedChange::PutBlockRule(rule) => format!("{} {:?}", rule.kind.name(), rule.include),
            ManagedChange::AddToken(token) => format!(
                "role {} {:?}{}{}",
                token.role.name(),
                token.remark,
                // Two people can have the same name.
                token.sign_in.as_ref().map(|person| format!(" subject {:?}", person.subject)).unwrap_or_default(),
                truncate_note(&token.restriction.to_string(), format)
            ),
            ManagedChange::Note { detail, .. } => truncate_note(detail, format),
            ManagedChange::RegisterAuthority { authority, .. } => format!("{:?}", authority.common_name),
            ManagedChange::SetAuthorityActive { active, .. } => if *active { "ACTIVE" } else { "INACTIVE" }.to_owned(),
            ManagedChange::RegisterCertificate { certificate, .. } => {
                format!("{:?} {}", certificate.common_name, certificate.state.name())
            }
            ManagedChange::SetCertificateState { state, .. } => state.name().to_owned(),
            ManagedChange::PutRevocationList(update) => {
                let number = update.list.number.as_deref().unwrap_or("none");
                truncate_note(&format!("number {number}, issuer {:?}", update.list.issuer_name), format)
            }
            ManagedChange::ChangeResources(batch) => truncate_note(&batch.summary(format), format),
            ManagedChange::ImportUsers(import) => {
                let mode = if import.replace { ", replacing passwords" } else { "" };
                format!("{} users{mode}", import.users.len())
            }
            ManagedChange::ImportPolicies(import) => format!("{} policies", import.policies.len()),
            // The text is replicated state, so the changes of earlier formats keep their plural.
            ManagedChange::SetPolicies(set) if set.policies.len() == 1 => "1 policy".to_owned(),
            ManagedChange::SetPolicies(set) => format!("{} policies", set.policies.len()),
            ManagedChange::ReplacePolicies(policies) => format!("a list of {}", policies.len()),
            ManagedChange::ChangeUsers(batch) => truncate_note(&batch.summary(), format),
            ManagedChange::DeleteUsers(names) if names.len() == 1 => "1 user".to_owned(),
            ManagedChange::DeleteUsers(names) => format!("{} users", names.len()),
            ManagedChange::PutResource(_)
            | ManagedChange::DeleteResource(_)
            | ManagedChange::DeleteAuthority { .. }
            | ManagedChange::DeleteCertificate { .. }
            | ManagedChange::DeleteRevocationList { .. }
            | ManagedChange::SetUserPassword { .. }
            | ManagedChange::EndPasswordOverlap { .. }
            | ManagedChange::DeleteUser { .. }
            | ManagedChange::DeletePolicy { .. }
            | ManagedChange::DeleteBlockRule { .. }
            | ManagedChange::DeleteToken { .. }
            | ManagedChange::Drain { .. }
            | ManagedChange::Leave { .. }
            | ManagedChange::SetScramKeys { .. } => String::new(),
        }
    }
}
