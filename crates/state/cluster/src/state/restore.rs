//! Applies the steps of a restore, and lists the items of a backup.

use crate::{
    AccessState, Actor, ClusterOutcome, ClusterRefusal, ClusterState, Resources, RestoreProgress, RestoreStep,
    RestoredItem, Role, restore::StagedAccessData,
};
use rollcall_types::BackupId;

impl ClusterState {
    #[must_use]
    pub fn restore(&self) -> Option<&RestoreProgress> {
        self.restore.as_ref()
    }

    /// Returns true while a restore is in progress. No node serves clients during that time.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.completed_at.is_none())
    }

    /// Attaches the restore progress that was loaded from a snapshot.
    #[must_use]
    pub fn with_restore(self, restore: Option<RestoreProgress>) -> Self {
        ClusterState { restore, ..self }
    }

    /// Converts the access control data and the resources into the items that another cluster restores.
    pub fn into_restore_items(self) -> impl Iterator<Item = RestoredItem> {
        let ClusterState { users, policies, access, resources, verifiers, .. } = self;
        let resources: Vec<_> = resources.iter().map(|(key, one)| RestoredItem::Resource(key, one.clone())).collect();
        let users = users.into_values().map(RestoredItem::User);
        let rules = access.block_rules.into_values().map(RestoredItem::BlockRule);
        let tokens = access.tokens.into_values().map(RestoredItem::Token);
        let keys = access.scram_keys.into_iter().map(|(name, keys)| RestoredItem::ScramKeys(name, keys));
        let authorities = access.authorities.into_iter().map(|(id, one)| RestoredItem::Authority(id, one));
        let certificates = access.certificates.into_iter().map(|(id, one)| RestoredItem::Certificate(id, one));
        users
            .chain(policies.into_iter().map(RestoredItem::Policy))
            .chain(rules)
            .chain(tokens)
            .chain(access.audit.into_iter().map(RestoredItem::Audit))
            .chain(keys)
            .chain(authorities)
            .chain(certificates)
            .chain(resources)
            .chain(verifiers.into_restore_items())
    }

    pub(crate) fn ensure_not_restoring(&self) -> Result<(), ClusterRefusal> {
        if self.is_restoring() { Err(ClusterRefusal::Restoring) } else { Ok(()) }
    }

    pub(crate) fn restore_step(&mut self, step: RestoreStep) -> Result<ClusterOutcome, ClusterRefusal> {
        self.ensure_format_adopted(step.format_version())?;
        match step {
            RestoreStep::Begin { backup, partitions, by, attempt } => {
                self.begin_restore(backup, partitions, by, attempt)
            }
            RestoreStep::Accounts { backup, number, items } => {
                let restore = self.restore.as_mut().filter(|restore| restore.backup == backup);
                let restore = restore.ok_or(ClusterRefusal::OtherRestore)?;
                if restore.completed_at.is_none() && restore.next == number {
                    items
                        .into_iter()
                        .for_each(|item| restore.waiting.insert(item, &mut self.staged_resources, &mut self.verifiers));
                    restore.next += 1;
                }
                Ok(ClusterOutcome::Restoring { next: restore.next })
            }
            RestoreStep::Complete { backup, accounts } => self.complete_restore(backup, accounts),
            RestoreStep::Abandon { backup, attempt } => {
                let is_this = |restore: &mut RestoreProgress| {
                    restore.backup == backup && restore.attempt == attempt && restore.completed_at.is_none()
                };
                match self.restore.take_if(is_this) {
                    Some(_) => {
                        self.staged_resources = Resources::default();
                        self.verifiers.by_user.clear();
                        Ok(ClusterOutcome::Done)
                    }
                    None => Ok(ClusterOutcome::Unchanged),
                }
            }
        }
    }

    fn begin_restore(
        &mut self,
        backup: BackupId,
        partitions: u16,
        by: Actor,
        attempt: u64,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        if let Some(restore) = &self.restore {
            return match restore.backup == backup {
                true if restore.completed_at.is_some() => Ok(ClusterOutcome::Unchanged),
                true => Ok(ClusterOutcome::Restoring { next: restore.next }),
                false => Err(ClusterRefusal::OtherRestore),
            };
        }
        let present = self.facts.as_ref().map_or(0, |facts| facts.partitions);
        if present != partitions {
            return Err(ClusterRefusal::OtherPartitions { present, wanted: partitions });
        }
        if !self.has_only_bootstrap_data() {
            return Err(ClusterRefusal::NotEmpty);
        }
        self.verifiers.by_user.clear();
        self.restore = Some(RestoreProgress {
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
    fn has_only_bootstrap_data(&self) -> bool {
        let AccessState { block_rules, tokens, audit, authorities, certificates, .. } = &self.access;
        let harmless = [
            "set_scram_keys",
            "drain",
            "undrain",
            "leave",
            "take_backup",
            "confirm_backup",
            "compare_secrets",
            "refresh_logins",
        ];
        block_rules.is_empty()
            && tokens.is_empty()
            && authorities.is_empty()
            && certificates.is_empty()
            && self.resources.is_unused()
            && audit.iter().all(|record| harmless.contains(&record.action.as_str()))
    }

    fn complete_restore(&mut self, backup: BackupId, accounts: u32) -> Result<ClusterOutcome, ClusterRefusal> {
        let (time, now) = (self.time, self.real_now());
        let restore = self.restore.as_mut().filter(|restore| restore.backup == backup);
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
            let admins = self.users.values().filter(|user| user.role == Role::Admin);
            users.extend(admins.map(|user| (user.username.clone(), user.clone())));
        }
        let draining = std::mem::take(&mut self.access.draining);
        (self.users, self.policies) = (users, policies);
        self.access = AccessState { draining, ..access };
        // No revision decreases, because a restore begins only in a cluster that never had a resource.
        self.resources = std::mem::take(&mut self.staged_resources);
        self.access.append_audit_record(now, by, 0, ("restore", backup.to_string(), String::new()));
        Ok(self.bump_access_revision())
    }
}
