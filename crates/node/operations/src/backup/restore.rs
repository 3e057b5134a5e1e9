//! Restores a backup into this cluster, part by part as the file is uploaded.
//!
//! The order of the steps makes it safe to abort at any point:
//!
//! 1. This node checks that the cluster is empty and can store the backup's resources.
//! 2. The cluster group records the restore. All nodes then stop serving, and none may start.
//! 3. Each partition fences all earlier incarnations and confirms that it is empty.
//! 4. The partitions and the cluster group apply the numbered parts. Device identities follow each partition's parts.
//! 5. After the end of the file, the restore is marked complete and the nodes serve again.
//!
//! Uploading the same file again resumes an aborted restore. If the cluster has a different number of partitions than
//! the backup, [`Repartition`] redistributes the data of step 4.

use crate::backup::{
    end_times, integrations,
    spools::SpoolRestore,
    upload::{PartStream, decode_blocking, repartition_error},
    warnings,
};
use rand::RngExt as _;
use rollcall_backup::{BackupHeader, BackupPart};
use rollcall_cluster::{
    Actor, ClusterChange, ClusterOutcome, ClusterRefusal, ClusterState, LivenessChange, RestoreStep,
};
use rollcall_contracts::{
    ChunkStream, ClientListQuery, DeviceIdentities as _, InboxLog as _, RestoreError, RestoreOptions, RestoreSummary,
    RetainedPosition, RetainedStore as _,
};
use rollcall_fleets::FleetCommand;
use rollcall_identities::{IdentityPageQuery, IdentityState};
use rollcall_inbox::{InboxMaintenance, Outcome, RestoredSession, ResyncAction, ResyncKind, ResyncUpdate, SpoolChange};
use rollcall_integration::source_client_id;
use rollcall_raft::{
    Repartition, Replication, RestoreClocks, RestoreOutcome, RestorePart, RestoreProposal, account_steps,
    backed_up_replicas, decode_sessions_part, decode_source_state, decode_spool_part, partition_parts,
};
use rollcall_types::{BackupId, ClusterTime, InboxGroup, Incarnation, NodeId, PartitionId, formats};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Timeout for committing one chunk of a backup. It is long enough for an election or the loss of a node.
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for all nodes to stop serving. Live nodes must disconnect their clients, and the leases of dead nodes must
/// expire.
const STOP_SERVING_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for this node to serve again. The restore succeeds even if this expires.
const RESUME_SERVING_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a new cluster to adopt the stored format that the backup needs.
const FORMAT_ADOPTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before a failed read or proposal is retried.
const PART_RETRY_DELAY: Duration = Duration::from_millis(100);
const IDENTITIES_PER_BATCH: usize = 1000;

/// One restore that this node coordinates.
pub(crate) struct RestoreJob {
    replication: Arc<Replication>,
    actor: Actor,
    filters_at_delivery: bool,
}

/// The state of a restore after all nodes have stopped serving.
struct ActiveRestore {
    backup: BackupId,
    /// The id of the cluster that was backed up.
    cluster_id: String,
    /// The number of partitions in this cluster.
    partitions: u16,
    fences: Vec<(NodeId, Incarnation)>,
    /// The sequence number of the next chunk of users and policies to restore.
    next_access_part: u32,
    /// For each partition, the sequence number of the next backup chunk to restore.
    next_partition_parts: Vec<u32>,
}

impl RestoreJob {
    /// Creates a restore that the audit log attributes to `actor`.
    pub(crate) fn new(replication: Arc<Replication>, actor: Actor, filters_at_delivery: bool) -> Self {
        RestoreJob { replication, actor, filters_at_delivery }
    }

    pub(crate) async fn restore(
        self,
        file: Box<dyn ChunkStream>,
        options: RestoreOptions,
    ) -> Result<RestoreSummary, RestoreError> {
        let mut parts = PartStream::new(file);
        let Some(BackupPart::Header(head)) = parts.next().await? else { return Err(RestoreError::Damaged) };
        if head.filters_at_delivery && !self.filters_at_delivery {
            return Err(RestoreError::NeedsFilterAtDelivery);
        }

        // The cluster group's state comes first. Decode it before any node stops serving, to learn which format it needs.
        let Some(BackupPart::Group { state, .. }) = parts.next().await? else { return Err(RestoreError::Damaged) };
        let kept = self.replication.groups().config().kept_access;
        let (cluster_offset_ms, mut steps, former_replicas) = decode_blocking(move || {
            let steps = account_steps(head.id, &state, kept, end_times::correct);
            steps.map(|(offset, steps)| (offset, Vec::from_iter(steps), backed_up_replicas(&state)))
        })
        .await?;
        self.wait_for_format(steps.iter().map(RestoreStep::format_version).fold(formats::MIN_SERVING_FORMAT, u8::max))
            .await?;

        let mut begun = self.begin(&head).await?;
        tracing::info!(backup = %head.id, cluster = head.cluster_name, "restoring a backup");

        let began_at = self.replication.groups().cluster().replica().real_now();
        let mut restored = RestoreSummary {
            backup: head.id.to_string(),
            cluster: head.cluster_name.clone(),
            warnings: integrations::status_warnings(&steps, began_at.unix_ms()),
            ..RestoreSummary::default()
        };
        restored.warnings.extend(warnings::about_alerts(&steps, head.taken_at.unix_ms()));

        let replicas = self.replication.groups().cluster().replica().read().state.settings().map(|all| all.replicas);
        restored.warnings.extend(warnings::about_replicas(former_replicas, replicas));

        let clocks = RestoreClocks { cluster_offset_ms, now: began_at };
        let settings = end_times::age(&mut steps, head.taken_at, began_at);
        let mut expired = warnings::Expired { settings, ..Default::default() };
        let resyncs = ResyncKind::OF_STATE.map(|kind| (kind, integrations::sinks_to_resync(&steps, kind)));
        let mut spools = SpoolRestore::new(&steps, begun.partitions);

        // An interrupted attempt may have begun to disable them. This one then finishes that.
        let disables = options.disable_integrations || begun.next_access_part as usize > steps.len();
        let disabling = if disables { integrations::disabling_steps(head.id, &steps)? } else { Vec::new() };
        self.restore_access_data(&mut begun, steps, &mut restored).await?;

        for step in disabling {
            self.commit_step(step).await?;
            begun.next_access_part += 1;
        }

        let is_repartitioned = begun.partitions != head.partitions;
        let mut repartition = is_repartitioned.then(|| Repartition::new(head.id, head.partitions, begun.partitions));
        while let Some(part) = parts.next().await? {
            match part {
                BackupPart::Header(_) | BackupPart::End => {}
                BackupPart::Sessions { group, part } => {
                    if let Some(part) = decode_spool_part(&part).map_err(|_| RestoreError::Damaged)? {
                        self.wait_for_format(formats::SPOOL_BACKUPS).await?;
                        for (group, change) in spools.changes(part) {
                            self.propose_to_inboxes(group, InboxMaintenance::Spool(Box::new(change))).await?;
                        }

                        continue;
                    }

                    let sessions =
                        self.restore_sessions(group, part, repartition.as_mut(), &mut restored, &mut expired).await?;
                    let adopted = self.replication.restore().adopt_inboxes(head.id, &sessions, PART_TIMEOUT).await;
                    adopted.map_err(|_| RestoreError::Unavailable)?;
                }
                BackupPart::Group { group, state, .. } => {
                    let partition = group.as_partition().ok_or(RestoreError::Damaged)?;
                    if let Some(current) = repartition.take() {
                        let next = self.split_partition(&begun, current, partition, state, clocks, &mut restored);
                        repartition = Some(next.await?);
                    } else {
                        self.restore_partition(&begun, partition, state, clocks, &mut restored).await?;
                    }
                }
            }
        }

        restored.warnings.extend(expired.warning(began_at.unix_ms().saturating_sub(head.taken_at.unix_ms())));
        for (kind, sinks) in resyncs.iter().filter(|(_, sinks)| !sinks.is_empty()) {
            self.request_resyncs(*kind, sinks, begun.partitions).await?;
        }

        self.complete(&begun).await?;
        Ok(restored)
    }

    /// Waits until the cluster has adopted this format version.
    async fn wait_for_format(&self, version: u8) -> Result<(), RestoreError> {
        let groups = self.replication.groups();
        let adopted = groups.until_format_adopted(version);
        tokio::time::timeout(FORMAT_ADOPTION_TIMEOUT, adopted).await.map_err(|_| RestoreError::FormatNotAdopted)
    }

    async fn begin(&self, head: &BackupHeader) -> Result<ActiveRestore, RestoreError> {
        let backup = head.id;
        let bootstrapped = self.wait_for(|state| {
            let earlier = state.restore().map(|restore| (restore.backup(), restore.completed_at().is_some()));
            Some((state.settings()?.partitions, earlier))
        });

        let (partitions, earlier) =
            tokio::time::timeout(PART_TIMEOUT, bootstrapped).await.map_err(|_| RestoreError::Unavailable)?;

        match earlier {
            Some((other, _)) if other != backup => return Err(RestoreError::OtherBackup),
            Some((_, true)) => return Err(RestoreError::AlreadyRestored),
            // Check that the cluster is empty before the restore begins, so that no node stops serving for a restore
            // that would be rejected.
            None => self.ensure_empty(partitions).await?,
            Some((_, false)) => {}
        }

        let attempt = rand::rng().random();
        let by = self.actor.clone();
        let next_access_part = self.commit_step(RestoreStep::Begin { backup, partitions, by, attempt }).await?;
        let fences = self.wait_until_all_stopped().await?;

        let cluster_id = head.cluster_id.clone();
        let mut begun = ActiveRestore {
            backup,
            cluster_id,
            partitions,
            fences,
            next_access_part,
            next_partition_parts: Vec::new(),
        };
        for partition in (0..partitions).map(PartitionId) {
            match self.propose_partition_part(&begun, partition, ClusterTime(0), RestorePart::first(backup)).await {
                Ok(next) => begun.next_partition_parts.push(next),
                Err(error @ (RestoreError::NotEmpty | RestoreError::OtherBackup)) => {
                    // Abandon the restore, because this attempt has restored nothing. If this attempt resumed an
                    // earlier one, the command has no effect.
                    self.commit_step(RestoreStep::Abandon { backup, attempt }).await?;
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
        }

        Ok(begun)
    }

    /// A new cluster asks for its backup before all its partitions have a leader.
    async fn ensure_empty(&self, partitions: u16) -> Result<(), RestoreError> {
        let until = Instant::now() + PART_TIMEOUT;
        loop {
            match self.check_empty(partitions).await {
                Err(RestoreError::Unavailable) if Instant::now() < until => tokio::time::sleep(PART_RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    /// Fails if the cluster has a client record, a retained message or a device identity. It reads only the first page of each.
    async fn check_empty(&self, partitions: u16) -> Result<(), RestoreError> {
        let query = ClientListQuery { limit: 1, ..ClientListQuery::default() };
        let page = self.replication.queries().stored_clients(query).await.map_err(|_| RestoreError::Unavailable)?;
        let mut empty = page.clients.is_empty() && page.next.is_none();
        for partition in (0..partitions).map(PartitionId) {
            let from = RetainedPosition { partition, within: None };
            let page = self.replication.retained().matching("#", from).await;
            empty &= page.map_err(|_| RestoreError::Unavailable)?.messages.is_empty();
            let page = self.replication.identities().page(partition, IdentityPageQuery::default()).await;
            empty &= page.map_err(|_| RestoreError::Unavailable)?.total == 0;
        }

        if empty { Ok(()) } else { Err(RestoreError::NotEmpty) }
    }

    /// Waits until no incarnation may serve any more, and returns the fences for all past incarnations.
    async fn wait_until_all_stopped(&self) -> Result<Vec<(NodeId, Incarnation)>, RestoreError> {
        let stopped = self.wait_for(|state| {
            (state.is_restoring() && state.alive_incarnations().next().is_none()).then(|| state.fences().collect())
        });
        tokio::time::timeout(STOP_SERVING_TIMEOUT, stopped).await.map_err(|_| RestoreError::StillServing)
    }

    async fn restore_access_data(
        &self,
        begun: &mut ActiveRestore,
        steps: Vec<RestoreStep>,
        totals: &mut RestoreSummary,
    ) -> Result<(), RestoreError> {
        let mut count = 0;
        for step in steps {
            let RestoreStep::Accounts { number, items, .. } = &step else { continue };
            count = number + 1;
            totals.accounts += items.len() as u64;
            if *number >= begun.next_access_part {
                self.commit_step(step).await?;
            }
        }

        begun.next_access_part = count;
        Ok(())
    }

    async fn restore_partition(
        &self,
        begun: &ActiveRestore,
        partition: PartitionId,
        state: Vec<u8>,
        clocks: RestoreClocks,
        totals: &mut RestoreSummary,
    ) -> Result<(), RestoreError> {
        let backup = begun.backup;
        let (time, parts, rest) = decode_blocking(move || partition_parts(backup, &state, clocks)).await?;
        for part in parts {
            self.restore_part(begun, partition, time, part, totals).await?;
        }

        self.restore_identities(rest.identities, totals).await?;
        self.restore_fleets(partition, rest.fleets).await
    }

    /// Restores one partition of the backup into all partitions that share client ids with it.
    async fn split_partition(
        &self,
        begun: &ActiveRestore,
        mut repartition: Repartition,
        source: PartitionId,
        state: Vec<u8>,
        clocks: RestoreClocks,
        totals: &mut RestoreSummary,
    ) -> Result<Repartition, RestoreError> {
        let (split, repartition) = decode_blocking(move || {
            let split = repartition.split_partition(source, &state, clocks);
            Ok((split, repartition))
        })
        .await?;

        let split = split.map_err(repartition_error)?;
        for (partition, part) in split.parts {
            self.restore_part(begun, partition, split.time, part, totals).await?;
        }

        self.restore_identities(split.identities, totals).await?;
        for (partition, commands) in split.fleets {
            self.restore_fleets(partition, commands).await?;
        }

        Ok(repartition)
    }

    /// Counts the part, and proposes it unless an earlier attempt has restored it.
    async fn restore_part(
        &self,
        begun: &ActiveRestore,
        partition: PartitionId,
        time: ClusterTime,
        part: RestorePart,
        totals: &mut RestoreSummary,
    ) -> Result<(), RestoreError> {
        totals.clients += part.clients.len() as u64;
        totals.messages += part.messages.len() as u64;

        let next = begun.next_partition_parts.get(usize::from(partition.0)).copied().unwrap_or_default();
        if part.number >= next {
            self.propose_partition_part(begun, partition, time, part).await?;
        }

        Ok(())
    }

    async fn restore_fleets(&self, partition: PartitionId, commands: Vec<FleetCommand>) -> Result<(), RestoreError> {
        // The open alerts are sent again as soon as the restore ends, and should have their details by then.
        let details = (!commands.is_empty()).then(|| self.replication.fleets().details_command());
        for command in commands.into_iter().chain(details) {
            let until = Instant::now() + PART_TIMEOUT;
            while self.replication.fleets().propose(partition, command.clone()).await.is_err() {
                if Instant::now() >= until {
                    return Err(RestoreError::Unavailable);
                }
            }
        }

        Ok(())
    }

    /// Nothing else changes identities during a restore, so a batch can be proposed any number of times.
    async fn restore_identities(
        &self,
        identities: IdentityState,
        totals: &mut RestoreSummary,
    ) -> Result<(), RestoreError> {
        let mut changes = identities.into_restored().peekable();
        while changes.peek().is_some() {
            let batch: Vec<_> = changes.by_ref().take(IDENTITIES_PER_BATCH).collect();
            let until = Instant::now() + PART_TIMEOUT;
            while self.replication.identities().change(batch.clone()).await.is_err() {
                if Instant::now() >= until {
                    return Err(RestoreError::Unavailable);
                }
                tokio::time::sleep(PART_RETRY_DELAY).await;
            }

            totals.device_identities += batch.len() as u64;
        }

        Ok(())
    }

    /// Restores one chunk of the backup's sessions. The inbox groups need no check that they are empty: every session
    /// begins with a claim, and the partitions had no claims.
    async fn restore_sessions(
        &self,
        group: InboxGroup,
        part: Vec<u8>,
        repartition: Option<&mut Repartition>,
        totals: &mut RestoreSummary,
        expired: &mut warnings::Expired,
    ) -> Result<Vec<RestoredSession>, RestoreError> {
        let log = self.replication.inboxes();
        if repartition.is_none() && !log.groups().contains(&group) {
            return Err(RestoreError::Damaged);
        }

        let now = self.replication.groups().cluster().replica().real_now();
        let ((part, [sessions, messages]), source) =
            decode_blocking(move || Ok((decode_sessions_part(&part, now)?, decode_source_state(&part)?))).await?;
        expired.sessions += sessions;
        expired.messages += messages;

        if let Some((name, state)) = source {
            let home = match &repartition {
                Some(repartition) => source_client_id(&name).map_or(InboxGroup(0), |id| repartition.group_of(&id)),
                None => group,
            };

            let change = SpoolChange::SourceState(name, state);
            self.propose_to_inboxes(home, InboxMaintenance::Spool(Box::new(change))).await?;
        }

        totals.sessions += part.sessions.len() as u64;
        totals.queued_messages += part.messages.iter().map(|(_, to)| to.len() as u64).sum::<u64>();

        let parts = match repartition {
            Some(repartition) => repartition.split_sessions(group, part).map_err(repartition_error)?,
            None => vec![(group, part)],
        };

        let mut sessions = Vec::new();
        for (group, part) in parts {
            sessions.extend_from_slice(&part.sessions);
            self.propose_to_inboxes(group, InboxMaintenance::Restore(Box::new(part))).await?;
        }

        Ok(sessions)
    }

    /// Has every status or open alert exported again, because the targets may have received later events. This includes the
    /// clients that were offline in the backup, which may have connected afterwards.
    async fn request_resyncs(&self, kind: ResyncKind, sinks: &[Arc<str>], partitions: u16) -> Result<(), RestoreError> {
        for partition in (0..partitions).map(PartitionId) {
            let request =
                |sink: &Arc<str>| ResyncUpdate { partition, sink: kind.key(sink), action: ResyncAction::RequestAll };
            let change = SpoolChange::Resync { with: None, updates: sinks.iter().map(request).collect() };
            self.propose_to_inboxes(InboxGroup::for_partition(partition), InboxMaintenance::Spool(Box::new(change)))
                .await?;
        }

        Ok(())
    }

    async fn propose_to_inboxes(&self, group: InboxGroup, step: InboxMaintenance) -> Result<(), RestoreError> {
        let log = self.replication.inboxes();
        let until = Instant::now() + PART_TIMEOUT;
        while Instant::now() < until {
            match log.propose_maintenance(group, step.clone()).await {
                Ok(Outcome::Done) => return Ok(()),
                Ok(_) => return Err(RestoreError::OtherBackup),
                Err(_) => tokio::time::sleep(PART_RETRY_DELAY).await,
            }
        }

        Err(RestoreError::Unavailable)
    }

    /// Proposes one backup chunk to a partition and returns the sequence number of the chunk that the partition expects
    /// next.
    async fn propose_partition_part(
        &self,
        begun: &ActiveRestore,
        partition: PartitionId,
        min_time: ClusterTime,
        part: RestorePart,
    ) -> Result<u32, RestoreError> {
        let number = part.number;
        let last = part.last;
        let proposal = RestoreProposal { min_time, fences: begun.fences.clone(), part };
        let outcome = self.replication.restore().propose_part(partition, &proposal, PART_TIMEOUT).await;
        match outcome.map_err(|_| RestoreError::Unavailable)? {
            RestoreOutcome::Progress { next, done } if next > number && (done || !last) => Ok(next),
            // The partition lacks earlier chunks, so the upload must be a different file with the same backup id.
            RestoreOutcome::Progress { .. } | RestoreOutcome::OtherBackup => Err(RestoreError::OtherBackup),
            RestoreOutcome::NotEmpty => Err(RestoreError::NotEmpty),
        }
    }

    async fn complete(&self, begun: &ActiveRestore) -> Result<(), RestoreError> {
        let backup = begun.backup;

        // Record the old cluster's id, so that its nodes are rejected if they return.
        let succeed = LivenessChange::Succeed { cluster_id: begun.cluster_id.clone() };
        let succeed = ClusterChange::Liveness(Box::new(succeed));
        self.replication
            .cluster()
            .propose_change(&succeed, PART_TIMEOUT)
            .await
            .map_err(|_| RestoreError::Unavailable)?;

        self.commit_step(RestoreStep::Complete { backup, accounts: begun.next_access_part }).await?;
        let me = self.replication.groups().me();
        let serves = |state: &ClusterState| {
            let completed = state.restore().is_some_and(|restore| restore.completed_at().is_some());
            let alive = state.member(me).is_none_or(|member| member.live_incarnation().is_some());
            (completed && (alive || state.is_draining(me))).then_some(())
        };

        if tokio::time::timeout(RESUME_SERVING_TIMEOUT, self.wait_for(serves)).await.is_err() {
            tracing::info!("backup restored; this node is not serving yet");
        }

        Ok(())
    }

    /// Commits one restore command in the cluster group and returns the sequence number of the next expected chunk of
    /// users and policies.
    async fn commit_step(&self, step: RestoreStep) -> Result<u32, RestoreError> {
        let wanted = match &step {
            RestoreStep::Accounts { number, .. } => *number + 1,
            _ => 0,
        };

        let completes = matches!(step, RestoreStep::Complete { .. });
        let change = ClusterChange::Restore(Box::new(step));
        let outcome = self.replication.cluster().propose_change(&change, PART_TIMEOUT).await;
        match outcome.map_err(|_| RestoreError::Unavailable)? {
            ClusterOutcome::Restoring { next } if next >= wanted && !completes => Ok(next),
            ClusterOutcome::Done | ClusterOutcome::Unchanged => Ok(0),
            ClusterOutcome::Refused(ClusterRefusal::NotEmpty) => Err(RestoreError::NotEmpty),
            ClusterOutcome::Refused(ClusterRefusal::OtherPartitions { .. }) => {
                Err(RestoreError::PartitionCountMismatch)
            }
            ClusterOutcome::Refused(ClusterRefusal::OtherRestore) | ClusterOutcome::Restoring { .. } => {
                Err(RestoreError::OtherBackup)
            }
            _ => Err(RestoreError::Unavailable),
        }
    }

    fn with_cluster_state<T>(&self, look: impl FnOnce(&ClusterState) -> Option<T>) -> Option<T> {
        look(&self.replication.groups().cluster().replica().read().state)
    }

    async fn wait_for<T>(&self, found: impl Fn(&ClusterState) -> Option<T>) -> T {
        let mut watch = self.replication.groups().cluster().replica().watch();
        loop {
            watch.borrow_and_update();
            if let Some(found) = self.with_cluster_state(&found) {
                return found;
            }

            if watch.changed().await.is_err() {
                // The group has shut down, so the node is stopping too.
                return std::future::pending().await;
            }
        }
    }
}
