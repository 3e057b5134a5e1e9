//! Restores a backup into this cluster, part by part as the file is uploaded.
//!
//! The order of the steps makes it safe to abort at any point:
//!
//! 1. This node checks that the cluster is empty.
//! 2. The cluster group records the restore. All nodes then stop serving, and none may start.
//! 3. Each partition fences all earlier incarnations and confirms that it is empty.
//! 4. The partitions and the cluster group apply the numbered parts.
//! 5. After the end of the file, the restore is marked complete and the nodes serve again.
//!
//! Uploading the same file again resumes an aborted restore.

use bytes::Bytes;
use rand::Rng as _;
use rollcall_backup::{BackupFileError, BackupHead, BackupReader, Part};
use rollcall_cluster::{
    Actor, ClusterChange, ClusterOutcome, ClusterRefusal, ClusterState, LivenessChange, RestoreStep,
};
use rollcall_contracts::{
    ClientsQuestion, FilePieces, InboxLog as _, RestoreError, Restored, RetainedPlace, RetainedStore as _,
};
use rollcall_inbox::{Housekeeping, Outcome};
use rollcall_raft::{
    Replication, RestoreOutcome, RestorePart, RestoreProposal, account_steps, partition_parts, sessions_part,
};
use rollcall_types::{BackupId, ClusterTime, InboxGroup, Incarnation, NodeId, PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Timeout for committing one part. It is long enough for an election or the loss of a node.
const PART_WITHIN: Duration = Duration::from_secs(30);
/// Timeout for all nodes to stop serving. Live nodes must disconnect their clients, and the leases of dead nodes must
/// expire.
const STOPPED_WITHIN: Duration = Duration::from_secs(60);
/// How long to wait for this node to serve again. The restore succeeds even if this expires.
const SERVING_WITHIN: Duration = Duration::from_secs(10);
/// Timeout for a new cluster to bootstrap its inbox groups.
const FOUNDED_WITHIN: Duration = Duration::from_secs(15);
/// Delay before a failed proposal of session data is retried.
const PART_PAUSE: Duration = Duration::from_millis(100);

/// One restore that this node coordinates.
pub(crate) struct Restoring {
    replication: Arc<Replication>,
    by: Actor,
}

/// The state of a restore after all nodes have stopped serving.
struct Begun {
    backup: BackupId,
    /// The id of the cluster that was backed up.
    cluster_id: String,
    fences: Vec<(NodeId, Incarnation)>,
    /// Number of the next part of the users and policies.
    accounts: u32,
    /// Number of the next part, per partition.
    partitions: Vec<u32>,
}

impl Restoring {
    /// Creates a restore that the audit log attributes to `by`.
    pub(crate) fn new(replication: Arc<Replication>, by: Actor) -> Self {
        Restoring { replication, by }
    }

    pub(crate) async fn restore(self, file: Box<dyn FilePieces>) -> Result<Restored, RestoreError> {
        let mut parts = Parts { file, reader: BackupReader::default() };
        let Some(Part::Head(head)) = parts.next().await? else { return Err(RestoreError::Damaged) };
        let mut begun = self.begin(&head).await?;
        tracing::info!(backup = %head.id, cluster = head.cluster_name, "restoring a backup");
        let mut restored =
            Restored { backup: head.id.to_string(), cluster: head.cluster_name.clone(), ..Restored::default() };
        while let Some(part) = parts.next().await? {
            match part {
                Part::Head(_) | Part::End => {}
                Part::Sessions { group, part } => self.sessions(group, part, &mut restored).await?,
                Part::Group { group, state, .. } => match group.as_partition() {
                    None => self.accounts(&mut begun, state, &mut restored).await?,
                    Some(partition) => self.partition(&begun, partition, state, &mut restored).await?,
                },
            }
        }
        self.complete(&begun).await?;
        Ok(restored)
    }

    async fn begin(&self, head: &BackupHead) -> Result<Begun, RestoreError> {
        let backup = head.id;
        let (present, earlier) = self
            .look(|state| {
                let earlier = state.restore().map(|restore| (restore.backup(), restore.completed_at().is_some()));
                Some((state.facts()?.partitions, earlier))
            })
            .ok_or(RestoreError::Unavailable)?;
        if present != head.partitions {
            return Err(RestoreError::OtherPartitions);
        }
        match earlier {
            Some((other, _)) if other != backup => return Err(RestoreError::OtherBackup),
            Some((_, true)) => return Err(RestoreError::AlreadyRestored),
            // Check first, so that no node stops serving for a restore that would be rejected.
            None => self.is_empty(head.partitions).await?,
            Some((_, false)) => {}
        }
        if head.has_sessions {
            let founded = self.replication.groups().until_inboxes_founded();
            tokio::time::timeout(FOUNDED_WITHIN, founded).await.map_err(|_| RestoreError::NoInboxes)?;
        }
        let attempt = rand::rng().random();
        let by = self.by.clone();
        let accounts = self.step(RestoreStep::Begin { backup, partitions: head.partitions, by, attempt }).await?;
        let fences = self.all_stopped().await?;
        let cluster_id = head.cluster_id.clone();
        let mut begun = Begun { backup, cluster_id, fences, accounts, partitions: Vec::new() };
        for partition in (0..head.partitions).map(PartitionId) {
            match self.propose(&begun, partition, ClusterTime(0), RestorePart::first(backup)).await {
                Ok(next) => begun.partitions.push(next),
                Err(error @ (RestoreError::NotEmpty | RestoreError::OtherBackup)) => {
                    // This attempt has restored nothing. Abandoning has no effect if it resumed an earlier attempt.
                    self.step(RestoreStep::Abandon { backup, attempt }).await?;
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(begun)
    }

    /// Fails if the cluster has a client record or a retained message. It reads only the first page of each.
    async fn is_empty(&self, partitions: u16) -> Result<(), RestoreError> {
        let question = ClientsQuestion { limit: 1, ..ClientsQuestion::default() };
        let page =
            self.replication.questions().clients_on_record(question).await.map_err(|_| RestoreError::Unavailable)?;
        let mut empty = page.clients.is_empty() && page.next.is_none();
        for partition in (0..partitions).map(PartitionId) {
            let from = RetainedPlace { partition, within: None };
            let page = self.replication.retained().matching("#", from).await;
            empty &= page.map_err(|_| RestoreError::Unavailable)?.messages.is_empty();
        }
        if empty { Ok(()) } else { Err(RestoreError::NotEmpty) }
    }

    /// Waits until no incarnation may serve any more, and returns the fences for all past incarnations.
    async fn all_stopped(&self) -> Result<Vec<(NodeId, Incarnation)>, RestoreError> {
        let stopped = self.wait_for(|state| {
            (state.is_restoring() && state.alive_incarnations().next().is_none()).then(|| state.fences().collect())
        });
        tokio::time::timeout(STOPPED_WITHIN, stopped).await.map_err(|_| RestoreError::StillServing)
    }

    async fn accounts(&self, begun: &mut Begun, state: Vec<u8>, totals: &mut Restored) -> Result<(), RestoreError> {
        let backup = begun.backup;
        let (_, steps) = decoded(move || account_steps(backup, &state)).await?;
        let mut count = 0;
        for step in steps {
            let RestoreStep::Accounts { number, items, .. } = &step else { continue };
            count = number + 1;
            totals.accounts += items.len() as u64;
            if *number >= begun.accounts {
                self.step(step).await?;
            }
        }
        begun.accounts = count;
        Ok(())
    }

    async fn partition(
        &self,
        begun: &Begun,
        partition: PartitionId,
        state: Vec<u8>,
        totals: &mut Restored,
    ) -> Result<(), RestoreError> {
        let backup = begun.backup;
        let next = begun.partitions.get(usize::from(partition.0)).copied().unwrap_or_default();
        let (time, parts) = decoded(move || partition_parts(backup, &state)).await?;
        for part in parts {
            totals.clients += part.clients.len() as u64;
            totals.messages += part.messages.len() as u64;
            if part.number >= next {
                self.propose(begun, partition, time, part).await?;
            }
        }
        Ok(())
    }

    /// Restores one part of the sessions. The inbox groups need no emptiness check: every session begins with a claim,
    /// and the partitions were empty.
    async fn sessions(&self, group: InboxGroup, part: Vec<u8>, totals: &mut Restored) -> Result<(), RestoreError> {
        let log = self.replication.inboxes();
        if !log.groups().contains(&group) {
            return Err(RestoreError::Damaged);
        }
        let now = self.replication.groups().cluster().replica().real_now();
        let part = decoded(move || sessions_part(&part, now)).await?;
        totals.sessions += part.sessions.len() as u64;
        totals.queued_messages += part.messages.iter().map(|(_, to)| to.len() as u64).sum::<u64>();
        let (step, until) = (Housekeeping::Restore(Box::new(part)), Instant::now() + PART_WITHIN);
        while Instant::now() < until {
            match log.housekeep(group, step.clone()).await {
                Ok(Outcome::Done) => return Ok(()),
                Ok(_) => return Err(RestoreError::OtherBackup),
                Err(_) => tokio::time::sleep(PART_PAUSE).await,
            }
        }
        Err(RestoreError::Unavailable)
    }

    /// Proposes one part to a partition and returns the number of the next part that it expects.
    async fn propose(
        &self,
        begun: &Begun,
        partition: PartitionId,
        at_least: ClusterTime,
        part: RestorePart,
    ) -> Result<u32, RestoreError> {
        let (number, last) = (part.number, part.last);
        let proposal = RestoreProposal { at_least, fences: begun.fences.clone(), part };
        let outcome = self.replication.restore().part(partition, &proposal, PART_WITHIN).await;
        match outcome.map_err(|_| RestoreError::Unavailable)? {
            RestoreOutcome::At { next, done } if next > number && (done || !last) => Ok(next),
            // Earlier parts are missing, so this is a different file with the same backup id.
            RestoreOutcome::At { .. } | RestoreOutcome::OtherBackup => Err(RestoreError::OtherBackup),
            RestoreOutcome::NotEmpty => Err(RestoreError::NotEmpty),
        }
    }

    async fn complete(&self, begun: &Begun) -> Result<(), RestoreError> {
        let backup = begun.backup;
        // Record the old cluster's id, so that its nodes are rejected if they return. This has no effect while members
        // run an earlier release.
        let succeed = LivenessChange::Succeed { cluster_id: begun.cluster_id.clone() };
        let succeed = ClusterChange::Liveness(Box::new(succeed));
        self.replication.cluster().change(&succeed, PART_WITHIN).await.map_err(|_| RestoreError::Unavailable)?;
        self.step(RestoreStep::Complete { backup, accounts: begun.accounts }).await?;
        let me = self.replication.groups().me();
        let serves = |state: &ClusterState| {
            let completed = state.restore().is_some_and(|restore| restore.completed_at().is_some());
            let alive = state.member(me).is_none_or(|member| member.alive().is_some());
            (completed && (alive || state.is_draining(me))).then_some(())
        };
        if tokio::time::timeout(SERVING_WITHIN, self.wait_for(serves)).await.is_err() {
            tracing::info!("backup restored; this node is not serving yet");
        }
        Ok(())
    }

    /// Commits one restore step in the cluster group and returns the number of the next part of the users and policies.
    async fn step(&self, step: RestoreStep) -> Result<u32, RestoreError> {
        let wanted = match &step {
            RestoreStep::Accounts { number, .. } => *number + 1,
            _ => 0,
        };
        let completes = matches!(step, RestoreStep::Complete { .. });
        let change = ClusterChange::Restore(Box::new(step));
        let outcome = self.replication.cluster().change(&change, PART_WITHIN).await;
        match outcome.map_err(|_| RestoreError::Unavailable)? {
            ClusterOutcome::Restoring { next } if next >= wanted && !completes => Ok(next),
            ClusterOutcome::Done | ClusterOutcome::Unchanged => Ok(0),
            ClusterOutcome::Refused(ClusterRefusal::NotEmpty) => Err(RestoreError::NotEmpty),
            ClusterOutcome::Refused(ClusterRefusal::OtherPartitions { .. }) => Err(RestoreError::OtherPartitions),
            ClusterOutcome::Refused(ClusterRefusal::OtherRestore) | ClusterOutcome::Restoring { .. } => {
                Err(RestoreError::OtherBackup)
            }
            _ => Err(RestoreError::Unavailable),
        }
    }

    fn look<T>(&self, look: impl FnOnce(&ClusterState) -> Option<T>) -> Option<T> {
        look(&self.replication.groups().cluster().replica().read().state)
    }

    async fn wait_for<T>(&self, found: impl Fn(&ClusterState) -> Option<T>) -> T {
        let mut watch = self.replication.groups().cluster().replica().watch();
        loop {
            watch.borrow_and_update();
            if let Some(found) = self.look(&found) {
                return found;
            }
            if watch.changed().await.is_err() {
                // The group has shut down, so the node is stopping too.
                return std::future::pending().await;
            }
        }
    }
}

/// Runs `work` on a blocking thread, because decoding time grows with the size of the state.
async fn decoded<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, RestoreError> {
    let done = tokio::task::spawn_blocking(work).await.map_err(|_| RestoreError::Unavailable)?;
    done.map_err(|error| {
        // The checksum is valid, so a newer release must have written this state.
        tracing::warn!(error, "cannot decode a group's state in the backup");
        RestoreError::Newer
    })
}

/// Splits an uploaded backup file into its parts.
struct Parts {
    file: Box<dyn FilePieces>,
    reader: BackupReader,
}

impl Parts {
    /// Returns the next part, or `None` after the end of the file.
    async fn next(&mut self) -> Result<Option<Part>, RestoreError> {
        loop {
            if let Some(part) = self.reader.part().map_err(refused)? {
                return Ok(Some(part));
            }
            match self.file.next().await {
                Some(Ok(piece)) => self.push(&piece),
                Some(Err(_)) => return Err(RestoreError::Cut),
                None => return self.reader.finish().map(|()| None).map_err(refused),
            }
        }
    }

    fn push(&mut self, piece: &Bytes) {
        self.reader.push(piece);
    }
}

fn refused(error: BackupFileError) -> RestoreError {
    match error {
        BackupFileError::NoBackup => RestoreError::NoBackup,
        BackupFileError::Newer { .. } => RestoreError::Newer,
        BackupFileError::Cut => RestoreError::Cut,
        BackupFileError::Damaged { .. } | BackupFileError::OutOfOrder { .. } | BackupFileError::GoesOn => {
            RestoreError::Damaged
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flaw_of_a_file_has_a_refusal() {
        let place = String::new();
        let flaws = [
            (BackupFileError::NoBackup, RestoreError::NoBackup),
            (BackupFileError::Newer { found: 9 }, RestoreError::Newer),
            (BackupFileError::Cut, RestoreError::Cut),
            (BackupFileError::Damaged { place: place.clone() }, RestoreError::Damaged),
            (BackupFileError::OutOfOrder { found: place.clone(), wanted: place }, RestoreError::Damaged),
            (BackupFileError::GoesOn, RestoreError::Damaged),
        ];
        for (flaw, refusal) in flaws {
            assert_eq!(refused(flaw), refusal);
        }
    }
}
