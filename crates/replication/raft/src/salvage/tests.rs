//! Salvages data directories that the tests write entry by entry.

use super::*;
use crate::{PartitionEntry, decode_sessions_part, payload};
use openraft::{
    storage::{IOFlushed, RaftLogStorage as _},
    type_config::TypeConfigExt as _,
};
use rollcall_backup::{BackupPart, BackupReader};
use rollcall_cluster::{ClockReading, ClusterBootstrap, MachineTime, SavedClocks};
use rollcall_inbox::{
    Attach, Batch, Command, InboxMaintenance, Ingest, IngestSource, Operation, Outcome, Publish, Recipients, Step,
    StepOutcome, Subscription,
};
use rollcall_presence::{ClaimDetails, MaintenanceStep, PartitionCommand};
use rollcall_storage::{
    ClusterId, CommittedLeaderId, DataDirectory, Entry, EntryPayload, LogId, Membership, SnapshotMeta, Store,
    StoreConfig, StoredMembership, TypeConfig,
};
use rollcall_types::{
    ClientId, FeedPosition, Incarnation, Message, MessageProperties, OperationNumber, Owner, Protocol, QoS, Will,
};
use std::{collections::BTreeMap, fs, num::NonZeroU16};
use tempfile::TempDir;

const PARTITIONS: u16 = 2;
const HOUR_MS: u64 = 3_600_000;
const OWNER: Owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
/// The cluster time of all entries.
const WRITTEN_AT: ClusterTime = ClusterTime(HOUR_MS);
const FIRST: GroupId = GroupId(100_000);
const SECOND: GroupId = GroupId(100_001);

struct Node {
    path: PathBuf,
    store: Store,
}

impl Node {
    fn new(root: &TempDir, cluster: u128, node: u64) -> Node {
        let bootstrap = ClusterBootstrap {
            cluster_id: ClusterId(cluster).to_string(),
            name: "test".to_owned(),
            partitions: PARTITIONS,
            replicas: 3,
            lease_ms: 3_000,
            members: Vec::new(),
            placement: BTreeMap::new(),
            users: Vec::new(),
            policies: Vec::new(),
            offline_record_keep_s: 0,
        };

        let path = root.path().join(format!("n{node}"));
        let directory = DataDirectory::open(&path).unwrap();
        directory.set_identity(ClusterId(cluster), NodeId(node), payload::encode(&bootstrap).unwrap()).unwrap();
        Node { path, store: Store::open(&directory, StoreConfig::default()).unwrap() }
    }

    /// Writes a log of three voters with these terms and commands. It stores no commit index.
    async fn write(&self, group: GroupId, commands: &[(u64, Vec<u8>)]) {
        let mut entries = vec![Entry { log_id: log_id(0, 0), payload: EntryPayload::Membership(three_voters()) }];
        for (index, (term, command)) in (1..).zip(commands) {
            entries.push(Entry { log_id: log_id(*term, index), payload: EntryPayload::Normal(command.clone().into()) });
        }

        let (mut log, _) = self.store.group(group).unwrap();
        let (flushed, durable) = TypeConfig::oneshot();
        log.append(entries, IOFlushed::signal(flushed)).await.unwrap();
        durable.await.unwrap().unwrap();
    }

    fn stop(self) -> PathBuf {
        self.path
    }
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

fn three_voters() -> Membership {
    Membership::new_with_defaults(vec![BTreeSet::from([1, 2, 3])], [])
}

fn inbox_command(step: Step) -> Command {
    Command { now: WRITTEN_AT, steps: vec![step] }
}

fn batch(number: u64, operation: Operation) -> Command {
    inbox_command(Step::Batch(Batch { owner: OWNER, number: OperationNumber(number), operations: vec![operation] }))
}

fn in_term(term: u64, commands: &[Command]) -> Vec<(u64, Vec<u8>)> {
    commands.iter().map(|command| (term, payload::encode(command).unwrap())).collect()
}

fn message(payload: &str) -> Publish {
    let message = Message {
        topic: "t".to_owned(),
        payload: payload.into(),
        qos: QoS::ExactlyOnce,
        retain: false,
        properties: MessageProperties::default(),
    };

    Publish { message: message.into(), publisher: None, id: 0, to: Recipients { plain: true, ..Recipients::default() } }
}

/// Returns batches 1 and 2, which connect a client with an expiry of one hour and subscribe it to a filter.
fn connect(client_id: &str, filter: &str) -> (rollcall_inbox::Attachment, Vec<Command>) {
    let attach = Attach {
        client_id: ClientId::new(client_id).unwrap(),
        epoch: Epoch(0),
        session: Epoch(0),
        username: "user".into(),
        identity: Vec::new(),
        expiry_s: 3_600,
        expects_import: false,
    };

    let attach = batch(1, Operation::Attach(Box::new(attach)));
    let outcomes = Inboxes::default().state.apply(LogIndex(1), &attach);
    let [StepOutcome::Batch(outcomes)] = &outcomes[..] else { panic!("{outcomes:?}") };
    let [Outcome::Attached(attached)] = &outcomes[..] else { panic!("{outcomes:?}") };

    let subscription = Subscription {
        filter: filter.to_owned(),
        qos: QoS::ExactlyOnce,
        no_local: false,
        retain_as_published: false,
        subscription_id: None,
        retained: None,
    };

    (attached.attachment, vec![attach, batch(2, Operation::Subscribe(attached.attachment, vec![subscription]))])
}

/// Returns the commands that queue these messages for the client `reader`.
fn queue(payloads: &[&str]) -> Vec<Command> {
    let (_, mut commands) = connect("reader", "t");
    commands.extend((3..).zip(payloads).map(|(number, payload)| batch(number, Operation::Publish(message(payload)))));
    commands
}

fn claim(client_id: &str, will: Option<&str>) -> rollcall_presence::Operation {
    let will = will.map(|payload| Will { message: Message::clone(&message(payload).message), delay_s: 0 });
    rollcall_presence::Operation::Claim(Box::new(ClaimDetails {
        client_id: ClientId::new(client_id).unwrap(),
        username: "another user".to_owned(),
        protocol: Protocol::V5,
        clean_start: false,
        keep_alive_s: 0,
        session_expiry_s: 60,
        peer: String::new(),
        bind_account: false,
        will,
    }))
}

fn partition_entry(
    operations: Vec<rollcall_presence::Operation>,
    housekeeping: Vec<MaintenanceStep>,
) -> PartitionEntry {
    let batches = vec![rollcall_presence::Batch { owner: OWNER, first: OperationNumber(1), operations }];
    let presence = PartitionCommand { at: WRITTEN_AT, batches, housekeeping };
    PartitionEntry { presence, retained: Default::default(), restore: None, identities: None, fleets: None }
}

/// What a restore finds in the backup.
struct Salvaged {
    report: SalvageReport,
    sessions: Vec<String>,
    messages: Vec<String>,
    last_epochs: Vec<Epoch>,
}

impl Salvaged {
    fn status(&self, group: GroupId) -> GroupStatus {
        self.report.groups.iter().find(|salvaged| salvaged.group == group).unwrap().status
    }
}

fn will_unless_denied(_: &ClusterState, _: PartitionId, entry: &FeedEntry) -> Option<Publish> {
    let will = entry.transition.will().filter(|will| will.message.payload != b"denied")?;
    Some(Publish { message: will.message.clone().into(), ..message("") })
}

/// Makes a backup at the wall-clock time `now_ms`, and reads it as a restore at the same time would.
fn salvaged_at(directories: &[PathBuf], now_ms: u64) -> Result<Salvaged, String> {
    let scratch = tempfile::tempdir().unwrap();
    let now = WallTime::from_unix_ms(now_ms);
    let mut file = Vec::new();
    let id = BackupId([1; 16]);
    let request = SalvageRequest { directories, scratch: scratch.path(), id, now, feed_message: &will_unless_denied };
    let report = salvage(&request, &mut file)?;

    let mut salvaged = Salvaged { report, sessions: Vec::new(), messages: Vec::new(), last_epochs: Vec::new() };
    let mut reader = BackupReader::default();
    reader.push(&file);

    while let Some(part) = reader.next_part().unwrap() {
        match part {
            BackupPart::Sessions { part, .. } => {
                let (part, _) = decode_sessions_part(&part, now).unwrap();
                let texts = part.messages.iter().map(|(message, _)| String::from_utf8_lossy(&message.payload).into());
                salvaged.messages.extend(texts.collect::<Vec<String>>());
                salvaged.sessions.extend(part.sessions.iter().map(|session| session.client_id.as_str().to_owned()));
            }
            BackupPart::Group { group, state, .. } if group != GroupId::CLUSTER => {
                salvaged.last_epochs.push(Partition::decode(&state).unwrap().presence.last_epoch());
            }
            _ => {}
        }
    }

    reader.finish().unwrap();
    Ok(salvaged)
}

fn salvaged(directories: &[PathBuf]) -> Salvaged {
    salvaged_at(directories, WRITTEN_AT.0).unwrap()
}

/// Changes one byte of a payload in the journal.
fn damage(directory: &Path, payload: &str) {
    let segment = directory.join("journal/segment-000000000000");
    let mut bytes = fs::read(&segment).unwrap();
    let offset = bytes.windows(payload.len()).position(|window| window == payload.as_bytes()).unwrap();
    bytes[offset] ^= 1;
    fs::write(segment, bytes).unwrap();
}

#[tokio::test]
async fn a_later_term_wins_over_a_longer_log_and_is_replayed_to_its_end() {
    let root = tempfile::tempdir().unwrap();
    let [deposed, elected] = [1, 2].map(|node| Node::new(&root, 7, node));
    deposed.write(FIRST, &in_term(1, &queue(&["a", "never committed", "nor this"]))).await;

    let mut log = in_term(1, &queue(&["a", "b"]));
    log[3].0 = 2;
    elected.write(FIRST, &log).await;

    let both = salvaged(&[deposed.stop(), elected.stop()]);
    assert_eq!(both.messages, ["a", "b"]);
    assert_eq!((both.status(FIRST), both.status(SECOND)), (GroupStatus::Complete, GroupStatus::Missing));
    assert!(both.report.has_gaps());
}

#[tokio::test]
async fn one_node_is_no_majority_however_often_it_is_given() {
    let root = tempfile::tempdir().unwrap();
    let other_root = tempfile::tempdir().unwrap();
    let [original, copy] = [&root, &other_root].map(|root| Node::new(root, 7, 1));
    original.write(FIRST, &in_term(1, &queue(&["a"]))).await;
    copy.write(FIRST, &in_term(1, &queue(&[]))).await;

    let original = original.stop();
    let salvaged = salvaged(&[copy.stop(), original.join("."), original]);
    assert_eq!(salvaged.messages, ["a"]);
    assert_eq!(salvaged.status(FIRST), GroupStatus::Minority);
    assert_eq!(salvaged.report.findings.len(), 2, "{:?}", salvaged.report.findings);
}

#[tokio::test]
async fn an_outdated_copy_does_not_count_towards_a_majority() {
    let roots = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [copy, other, without_log] = [(0, 1), (0, 2), (1, 1)].map(|(root, node)| Node::new(&roots[root], 7, node));
    copy.write(FIRST, &in_term(1, &queue(&["a"]))).await;
    other.write(FIRST, &in_term(1, &queue(&["a"]))).await;

    let directories = [copy.stop(), other.stop(), without_log.stop()];
    fs::write(directories[0].join("starts"), "1\n").unwrap();
    fs::write(directories[2].join("starts"), "2\n").unwrap();
    fs::remove_file(directories[2].join("journal-witness")).unwrap();
    assert_eq!(salvaged(&directories[..2]).status(FIRST), GroupStatus::Complete);

    // The final directory of n1 has lost the log, and its copy cannot stand in for it.
    let all = salvaged(&directories);
    assert_eq!(all.status(FIRST), GroupStatus::Damaged);
    assert!(all.report.findings.iter().any(|finding| finding.contains("n1 is an outdated copy")));
}

#[test]
fn directories_of_different_clusters_are_rejected() {
    let root = tempfile::tempdir().unwrap();
    let directories = [Node::new(&root, 7, 1).stop(), Node::new(&root, 8, 2).stop()];

    let error = salvaged_at(&directories, 0).err().unwrap();
    assert!(error.contains("different clusters") && error.contains("n1") && error.contains("n2"), "{error}");
}

#[tokio::test]
async fn a_damaged_entry_ends_the_replay_unless_another_directory_has_it() {
    let root = tempfile::tempdir().unwrap();
    let [damaged, intact] = [1, 2].map(|node| Node::new(&root, 7, node));
    let log = in_term(1, &queue(&["first", "second", "third"]));
    damaged.write(FIRST, &log).await;
    intact.write(FIRST, &log).await;

    let directories = [damaged.stop(), intact.stop()];
    damage(&directories[0], "second");

    let alone = salvaged(&directories[..1]);
    assert_eq!((alone.status(FIRST), alone.messages), (GroupStatus::Damaged, vec!["first".to_owned()]));

    let both = salvaged(&directories);
    assert_eq!(both.status(FIRST), GroupStatus::Minority);
    assert_eq!(both.messages, ["first", "second", "third"]);
}

#[tokio::test]
async fn a_damaged_replica_that_was_ahead_of_the_chosen_one_is_a_gap() {
    let root = tempfile::tempdir().unwrap();
    let [ahead, behind] = [1, 2].map(|node| Node::new(&root, 7, node));
    let log = in_term(1, &queue(&["first", "second", "third"]));
    ahead.write(FIRST, &log).await;
    behind.write(FIRST, &log[..4]).await;

    let directories = [ahead.stop(), behind.stop()];
    damage(&directories[0], "first");
    let both = salvaged(&directories);
    assert_eq!(both.status(FIRST), GroupStatus::Damaged);
    assert_eq!(both.messages, ["first", "second"]);

    // Without a segment that opens, or a journal that can be listed, the end of the log is unknown.
    let journal = directories[0].join("journal");
    fs::remove_file(journal.join("segment-000000000000")).unwrap();
    std::os::unix::fs::symlink("lost", journal.join("segment-000000000000")).unwrap();
    assert_eq!(salvaged(&directories).status(FIRST), GroupStatus::Damaged);

    fs::remove_dir_all(&journal).unwrap();
    fs::write(&journal, []).unwrap();
    assert_eq!(salvaged(&directories).status(FIRST), GroupStatus::Damaged);
}

#[tokio::test]
async fn a_damaged_message_before_the_snapshot_is_taken_from_a_replica_that_has_committed_it() {
    let root = tempfile::tempdir().unwrap();
    let [ahead, behind] = [1, 2].map(|node| Node::new(&root, 7, node));
    let commands = queue(&["first", "second", "third"]);
    ahead.write(FIRST, &in_term(1, &commands)).await;
    behind.write(FIRST, &in_term(1, &commands[..4])).await;

    // The vote makes the commit index durable.
    let (mut log, _) = behind.store.group(FIRST).unwrap();
    log.save_committed(Some(log_id(1, 4))).await.unwrap();
    log.save_vote(&rollcall_storage::Vote::new(1, 1)).await.unwrap();
    drop(log);

    let mut inboxes = Inboxes::default();
    for (index, command) in (1..).zip(&commands) {
        inboxes.state.apply(LogIndex(index), command);
    }

    let last_membership = StoredMembership::new(Some(log_id(0, 0)), three_voters());
    let meta = SnapshotMeta { last_log_id: Some(log_id(1, 5)), last_membership };
    ahead.store.group(FIRST).unwrap().1.save(meta, inboxes.encode().unwrap()).await.unwrap();

    let directories = [ahead.stop(), behind.stop()];
    damage(&directories[0], "second");

    let alone = salvaged(&directories[..1]);
    assert_eq!(alone.status(FIRST), GroupStatus::Damaged);
    assert_eq!(alone.messages, ["first", "third"]);
    assert_eq!(salvaged(&directories).messages, ["first", "second", "third"]);
}

#[tokio::test]
async fn messages_between_two_groups_arrive_once() {
    let (attachment, mut source) = connect("writer", "other");
    for (packet_id, payload) in [(1, "copied"), (2, "in transit")] {
        let publish = message(payload);
        let accept = Operation::Accept {
            attachment,
            packet_id: NonZeroU16::new(packet_id).unwrap(),
            other_groups: vec![(InboxGroup(1), publish.to.clone())],
            publish: Some(publish),
        };
        source.push(batch(u64::from(packet_id) + 2, accept));
    }

    let ingest = Ingest {
        source: IngestSource::Group { group: InboxGroup(0), from: 0, until: 1 },
        messages: vec![message("copied")],
        new_sessions: Vec::new(),
        closed_connections: Vec::new(),
    };
    let mut target = queue(&[]);
    target.push(inbox_command(Step::Maintenance(InboxMaintenance::Ingest(Box::new(ingest)))));

    let root = tempfile::tempdir().unwrap();
    let node = Node::new(&root, 7, 1);
    node.write(FIRST, &in_term(1, &source)).await;
    node.write(SECOND, &in_term(1, &target)).await;

    assert_eq!(salvaged(&[node.stop()]).messages, ["copied", "in transit"]);
}

#[tokio::test]
async fn the_session_of_an_idle_connection_expires_from_the_stop_of_the_node() {
    let root = tempfile::tempdir().unwrap();
    let node = Node::new(&root, 7, 1);
    node.write(FIRST, &in_term(1, &queue(&[]))).await;

    // The node stopped five hours after the last entry, and its wall clock was far ahead of the group's time.
    let stopped_ms = 100 * HOUR_MS;
    let reading = ClockReading { time: WRITTEN_AT.plus_ms(5 * HOUR_MS), ..ClockReading::default() };
    let at = MachineTime { boot_id: None, boot_ms: 0, wall_ms: stopped_ms };
    let clocks = SavedClocks { at, readings: BTreeMap::from([(FIRST, reading)]) };
    node.store.clock_file().write(&payload::encode(&clocks).unwrap()).unwrap();

    let directories = [node.stop()];
    let sessions_at = |now_ms| salvaged_at(&directories, now_ms).unwrap().sessions.len();
    assert_eq!([sessions_at(stopped_ms + HOUR_MS - 1), sessions_at(stopped_ms + 2 * HOUR_MS)], [1, 0]);
}

#[tokio::test]
async fn a_later_claim_of_another_user_ends_the_session_and_a_lost_partition_gets_higher_epochs() {
    let claim = partition_entry(vec![claim("reader", None)], Vec::new());

    let root = tempfile::tempdir().unwrap();
    let node = Node::new(&root, 7, 1);
    let partition = rollcall_types::partition_of("reader", PARTITIONS);
    node.write(GroupId::partition(partition), &[(1, claim.encode().unwrap())]).await;
    node.write(GroupId::inbox_group(InboxGroup::for_partition(partition)), &in_term(1, &queue(&["private"]))).await;

    let mut salvaged = salvaged(&[node.stop()]);
    assert!(salvaged.sessions.is_empty() && salvaged.messages.is_empty());
    assert_eq!(salvaged.last_epochs.remove(usize::from(partition.0)), Epoch(1));
    assert!(salvaged.last_epochs[0] > Epoch(1));
}

#[tokio::test]
async fn the_wills_that_an_inbox_group_has_not_read_are_queued_once() {
    let partition = PartitionId(0);
    let mut ids = (0..).map(|number| format!("device-{number}"));
    let [first, second] = [(); 2].map(|()| ids.find(|id| rollcall_types::partition_of(id, PARTITIONS) == partition));
    let [first, second] = [first.unwrap(), second.unwrap()];

    let claims = vec![claim(&first, Some("taken over")), claim(&first, Some("due")), claim(&second, Some("denied"))];
    let fence = vec![
        MaintenanceStep::Fence { node: OWNER.node, up_to: OWNER.incarnation },
        MaintenanceStep::FireWills { limit: 10 },
    ];
    let entries = [partition_entry(claims, Vec::new()), partition_entry(Vec::new(), fence)];

    for (read_through, expected) in [(0, &["due"][..]), (2, &[])] {
        let through = FeedPosition { index: LogIndex(read_through), ordinal: u32::MAX };
        let source = IngestSource::Feed { partition, after: None, through };
        let ingest = Ingest { source, messages: Vec::new(), new_sessions: Vec::new(), closed_connections: Vec::new() };
        let mut inboxes = queue(&[]);
        inboxes.push(inbox_command(Step::Maintenance(InboxMaintenance::Ingest(Box::new(ingest)))));

        let root = tempfile::tempdir().unwrap();
        let node = Node::new(&root, 7, 1);
        node.write(GroupId::partition(partition), &entries.each_ref().map(|entry| (1, entry.encode().unwrap()))).await;
        node.write(FIRST, &in_term(1, &inboxes)).await;

        let Salvaged { messages, report, .. } = salvaged(&[node.stop()]);
        assert_eq!(messages, expected);

        let warnings = report.findings.iter().filter(|finding| finding.starts_with("1 wills are not in the backup"));
        assert_eq!(warnings.count(), expected.len(), "{:?}", report.findings);
    }
}
