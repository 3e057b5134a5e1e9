//! Applies the steps of a restore, which replaces all access control data and resources.

use crate::{
    AccessState, Actor, ClusterOutcome, ClusterRefusal, ClusterState, PasswordHistory, Resources, RestoreProgress,
    RestoreStep, Role, restore::StagedAccessData, state::ChangeResult,
};
use rollcall_types::BackupId;

pub(crate) fn apply(state: &mut ClusterState, step: RestoreStep) -> ChangeResult {
    state.ensure_format_adopted(step.format_version())?;
    match step {
        RestoreStep::Begin { backup, partitions, by, attempt } => begin(state, backup, partitions, by, attempt),
        RestoreStep::Accounts { backup, number, items } => {
            let restore = state.restore.as_mut().filter(|restore| restore.backup == backup);
            let restore = restore.ok_or(ClusterRefusal::OtherRestore)?;
            if restore.completed_at.is_none() && restore.next == number {
                for item in items {
                    restore.waiting.insert(
                        item,
                        &mut state.staged_resources,
                        &mut state.verifiers,
                        &mut state.revocation_lists,
                        &mut state.password_history,
                    );
                }

                restore.next += 1;
            }

            Ok(ClusterOutcome::Restoring { next: restore.next })
        }
        RestoreStep::Complete { backup, accounts } => complete(state, backup, accounts),
        RestoreStep::Abandon { backup, attempt } => {
            let is_this = |restore: &mut RestoreProgress| {
                restore.backup == backup && restore.attempt == attempt && restore.completed_at.is_none()
            };
            match state.restore.take_if(is_this) {
                Some(_) => {
                    state.staged_resources = Resources::default();
                    state.revocation_lists.0.clear();
                    state.verifiers.by_user.clear();
                    state.password_history = PasswordHistory::default();
                    Ok(ClusterOutcome::Done)
                }
                None => Ok(ClusterOutcome::Unchanged),
            }
        }
    }
}

fn begin(state: &mut ClusterState, backup: BackupId, partitions: u16, by: Actor, attempt: u64) -> ChangeResult {
    if let Some(restore) = &state.restore {
        return match restore.backup == backup {
            true if restore.completed_at.is_some() => Ok(ClusterOutcome::Unchanged),
            true => Ok(ClusterOutcome::Restoring { next: restore.next }),
            false => Err(ClusterRefusal::OtherRestore),
        };
    }

    let present = state.facts.as_ref().map_or(0, |facts| facts.partitions);
    if present != partitions {
        return Err(ClusterRefusal::OtherPartitions { present, wanted: partitions });
    }

    if !has_only_bootstrap_data(&state.access, &state.resources) || !state.revocation_lists.0.is_empty() {
        return Err(ClusterRefusal::NotEmpty);
    }

    state.verifiers.by_user.clear();
    state.password_history = PasswordHistory::default();
    state.restore = Some(RestoreProgress {
        backup,
        by,
        attempt,
        next: 0,
        waiting: StagedAccessData::default(),
        completed_at: None,
    });

    Ok(ClusterOutcome::Restoring { next: 0 })
}

/// Returns true if users, policies and rules are unchanged since bootstrap. Actions that change none of them are
/// ignored, and so are SCRAM keys, which the initial users receive after bootstrap.
fn has_only_bootstrap_data(access: &AccessState, resources: &Resources) -> bool {
    let AccessState { block_rules, tokens, audit, authorities, certificates, .. } = access;
    let harmless = [
        "set_scram_keys",
        "drain",
        "undrain",
        "leave",
        "take_backup",
        "confirm_backup",
        "compare_secrets",
        "refresh_logins",
        "sign_in",
    ];

    let is_session = |id: &str| audit.iter().any(|record| record.action == "sign_in" && record.object == id);
    block_rules.is_empty()
        && tokens.values().all(|token| token.sign_in.is_some())
        && authorities.is_empty()
        && certificates.is_empty()
        && resources.is_unused()
        && audit.iter().all(|record| {
            harmless.contains(&record.action.as_str())
                || (record.action == "delete_token" && is_session(&record.object))
        })
}

fn complete(state: &mut ClusterState, backup: BackupId, accounts: u32) -> ChangeResult {
    let time = state.time;
    let now = state.real_now();
    let restore = state.restore.as_mut().filter(|restore| restore.backup == backup);
    let restore = restore.ok_or(ClusterRefusal::OtherRestore)?;
    if restore.completed_at.is_some() {
        return Ok(ClusterOutcome::Unchanged);
    }

    if restore.next != accounts {
        return Ok(ClusterOutcome::Restoring { next: restore.next });
    }

    restore.completed_at = Some(time);
    let by = restore.by.clone();
    let StagedAccessData { mut users, policies, access } = std::mem::take(&mut restore.waiting);

    // If the backup has no administrator, keep the current ones so that operators are not locked out.
    if !users.values().any(|user| user.role == Role::Admin) {
        for admin in state.users.values().filter(|user| user.role == Role::Admin) {
            state.password_history.forget(&admin.username);
            users.insert(admin.username.clone(), admin.clone());
        }
    }

    let draining = std::mem::take(&mut state.access.draining);
    state.users = users;
    state.policies = policies;
    state.access = AccessState { draining, ..access };

    // No revision decreases, because a restore begins only in a cluster that never had a resource.
    state.resources = std::mem::take(&mut state.staged_resources);
    state.access.append_audit_record(now, by, 0, ("restore", backup.to_string(), String::new()));
    state.access_revision += 1;
    Ok(ClusterOutcome::Done)
}
