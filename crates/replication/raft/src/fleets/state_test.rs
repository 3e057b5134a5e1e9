//! Fleets inside a partition: records, identities, the feed, stored bytes and backups.
#![allow(clippy::unwrap_used)]

use crate::{
    backup::restore::partition_parts,
    reads::open_alerts,
    replica::{
        ReplicatedState,
        partition::{Partition, PartitionEntry, PartitionOutcome},
    },
    writes::encoded_size::minimal_claim,
};
use rollcall_contracts::alert_change_of;
use rollcall_fleets::{
    Activity, ActivityBatch, ActivityReport, AlertChange, AlertCondition, AlertRule, ClearReason, Definitions, Fleet,
    FleetCommand, LabelSums, Mute, Pattern, Reading, Selector,
};
use rollcall_identities::{DeviceKey, Identity, IdentityChange, IdentityCommand};
use rollcall_presence::{
    Batch, ClaimDetails, ClientSelection, MaintenanceStep, Operation, PartitionCommand, PartitionLimits, invariants,
};
use rollcall_retained::RetainedCommand;
use rollcall_test_stored_bytes::{hold_in, stored_in};
use rollcall_types::{
    BackupId, ClientId, ClusterTime, Epoch, Incarnation, LogIndex, NodeId, OperationNumber, Owner, PartitionId,
};

const OWNER: Owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
const FENCE: MaintenanceStep = MaintenanceStep::Fence { node: OWNER.node, up_to: OWNER.incarnation };
const FORGET: MaintenanceStep = MaintenanceStep::Forget { keep_ms: 1000, limit: 1000 };

fn id(text: &str) -> ClientId {
    ClientId::new(text).unwrap()
}

fn definitions() -> Definitions {
    let selector = Selector { client_ids: vec![Pattern::parse("*").unwrap()], ..Selector::default() };
    let condition = AlertCondition::Offline { for_s: 60 };
    Definitions {
        revision: 1,
        fleets: vec![Fleet { name: "all".to_owned(), selector }],
        rules: vec![AlertRule {
            name: "down".to_owned(),
            fleet: "all".to_owned(),
            condition,
            group: false,
            options: Default::default(),
        }],
        mutes: Vec::new(),
    }
}

struct Log {
    state: Partition,
    now: ClusterTime,
}

impl Log {
    fn empty() -> Log {
        let limits = PartitionLimits { feed_entries_max: 8, feed_age_ms_max: u64::MAX };
        Log { state: Partition::new(PartitionId(3), limits), now: ClusterTime(1000) }
    }

    fn with_fleet() -> Log {
        let mut log = Log::empty();
        log.command(FleetCommand::Define(definitions()));
        log
    }

    fn apply(&mut self, fill: impl FnOnce(&mut PartitionEntry)) -> (PartitionEntry, PartitionOutcome) {
        let presence = PartitionCommand { at: self.now, batches: Vec::new(), housekeeping: Vec::new() };
        let retained = RetainedCommand::default();
        let mut entry = PartitionEntry { presence, retained, restore: None, identities: None, fleets: None };
        fill(&mut entry);
        let outcome = self.state.apply(LogIndex(self.state.presence.applied_index().0 + 1), entry.clone());
        invariants::check(&self.state.presence).unwrap();
        (entry, outcome)
    }

    fn command(&mut self, command: FleetCommand) -> (PartitionEntry, PartitionOutcome) {
        self.apply(|entry| entry.fleets = Some(Box::new(command)))
    }

    fn maintain(&mut self, step: MaintenanceStep) {
        self.apply(|entry| entry.presence.housekeeping.push(step));
    }

    fn connect(&mut self, node: u64, client: &str) {
        let owner = Owner { node: NodeId(node), ..OWNER };
        let claim = ClaimDetails { client_id: id(client), session_expiry_s: 0, ..minimal_claim() };
        let first = OperationNumber(self.state.presence.last_applied_number(owner).0 + 1);
        let batch = Batch { owner, first, operations: vec![Operation::Claim(Box::new(claim))] };
        self.apply(|entry| entry.presence.batches.push(batch));
    }

    fn retire(&mut self, client: &str) -> (PartitionEntry, PartitionOutcome) {
        self.command(FleetCommand::Retire { fleet: "all".to_owned(), client_ids: vec![id(client)] })
    }

    fn wait(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        while let Some(command) = self.next_command() {
            self.command(command);
        }
    }

    fn next_command(&self) -> Option<FleetCommand> {
        self.state.fleets.due_commands(&self.state.directory(self.now)).pop()
    }

    fn counts(&self) -> [u64; 3] {
        let counts = self.state.fleets.summaries(None).fleets["all"].counts.unwrap();
        [counts.online, counts.offline, counts.never_connected]
    }

    fn alerts(&self) -> Vec<AlertChange> {
        let feed = self.state.presence.feed();
        let entries = feed.after(feed.oldest_kept().map(|oldest| oldest.previous()), usize::MAX).unwrap();
        entries.iter().filter_map(|entry| alert_change_of(entry)).collect()
    }
}

#[test]
fn a_dead_member_keeps_its_record_until_it_is_retired_and_generated_ids_do_not() {
    let mut log = Log::with_fleet();
    for client in ["a", "rollcall00c0ffee1234", "auto-0123456789abcdefghjkmnpq"] {
        log.connect(1, client);
    }
    assert_eq!(log.counts(), [1, 0, 0]);

    log.maintain(FENCE);
    log.wait(60_000);
    log.maintain(FORGET);
    assert_eq!((log.counts(), log.state.presence.record_count(), log.alerts().len()), ([0, 1, 0], 1, 1));
    assert_eq!(log.state.presence.oldest_offline(), None, "the leader stops scanning");

    log.retire("a");
    assert!(log.state.presence.oldest_offline().is_some());

    log.maintain(FORGET);
    assert_eq!((log.counts(), log.state.presence.record_count()), ([0, 0, 0], 0));
    assert!(!log.state.fleets.of_client(&id("a"), &log.state.directory(log.now)).is_retired, "nothing remains");
}

#[test]
fn a_device_with_an_identity_keeps_its_record_outside_fleets() {
    let mut log = Log::empty();
    log.maintain(MaintenanceStep::KeepOwedWills);

    let identity = Identity {
        enabled: true,
        username: None,
        primary_key: DeviceKey::from([1_u8; 32]),
        secondary_key: DeviceKey::from([2_u8; 32]),
        properties: Box::default(),
        created_at_ms: 0,
    };
    let command = IdentityCommand { bytes_max: 1 << 20, changes: vec![(id("a"), IdentityChange::Restore(identity))] };
    log.apply(|entry| entry.identities = Some(command));

    for client in ["a", "b"] {
        log.connect(1, client);
    }
    log.maintain(FENCE);
    log.wait(60_000);
    log.maintain(FORGET);

    assert_eq!(["a", "b"].map(|client| log.state.presence.record(client).is_some()), [true, false]);
}

#[test]
fn counts_follow_identities_and_the_disconnects_that_they_cause() {
    let mut log = Log::with_fleet();
    let change = |log: &mut Log, change: IdentityChange| {
        let command = IdentityCommand { bytes_max: 1 << 20, changes: vec![(id("a"), change)] };
        log.apply(|entry| entry.identities = Some(command));
        log.counts()
    };

    let primary_key = DeviceKey::from([1_u8; 32]);
    let secondary_key = DeviceKey::from([2_u8; 32]);
    let identity = Identity {
        enabled: true,
        username: None,
        primary_key,
        secondary_key,
        properties: Box::default(),
        created_at_ms: 0,
    };
    assert_eq!(change(&mut log, IdentityChange::Restore(identity)), [0, 0, 1]);

    log.connect(1, "a");
    assert_eq!(log.counts(), [1, 0, 0]);
    assert_eq!(change(&mut log, IdentityChange::Delete), [0, 1, 0]);
}

#[test]
fn a_fleet_by_user_has_the_devices_whose_identity_names_that_user_until_they_log_in_as_another() {
    let mut log = Log::empty();
    let selector = Selector { users: vec![Pattern::parse("meter-*").unwrap()], ..Selector::default() };
    let fleets = vec![Fleet { name: "all".to_owned(), selector }];
    log.command(FleetCommand::Define(Definitions { fleets, ..definitions() }));
    log.wait(0);

    let identity = |username: Option<&str>| Identity {
        enabled: true,
        username: username.map(str::to_owned),
        primary_key: DeviceKey::from([1_u8; 32]),
        secondary_key: DeviceKey::from([2_u8; 32]),
        properties: Box::default(),
        created_at_ms: 0,
    };
    let changes = [("a", Some("meter-a")), ("b", Some("pump-b")), ("c", None)]
        .map(|(client, username)| (id(client), IdentityChange::Restore(identity(username))));
    log.apply(|entry| entry.identities = Some(IdentityCommand { bytes_max: 1 << 20, changes: changes.to_vec() }));

    assert_eq!(log.counts(), [0, 0, 1]);
    assert_eq!(log.state.fleets.of_client(&id("a"), &log.state.directory(log.now)).fleets, ["all"]);

    log.connect(1, "a");
    assert_eq!(log.counts(), [0, 0, 0]);
}

#[test]
fn a_failure_that_overflows_the_feed_is_counted_and_its_alerts_evict_nothing() {
    let mut log = Log::with_fleet();
    (0..30).for_each(|number| log.connect(1, &format!("d{number}")));
    log.maintain(FENCE);
    assert_eq!(log.counts(), [0, 30, 0]);
    let oldest = log.state.presence.feed().oldest_kept();
    log.wait(60_000);
    assert_eq!((log.alerts().len(), log.state.presence.feed().oldest_kept()), (30, oldest));
}

#[test]
fn a_restore_keeps_open_alerts_and_retirements_and_lets_devices_return() {
    let mut old = Log::with_fleet();
    for (node, client) in [(1, "dead"), (1, "retired"), (2, "returns"), (2, "lost")] {
        old.connect(node, client);
    }
    old.maintain(FENCE);
    old.retire("retired");
    old.wait(60_000);
    let open = old.alerts().remove(0).alert;

    let (_, parts, rest) =
        partition_parts(BackupId([7; 16]), &ReplicatedState::encode(&old.state).unwrap(), Default::default()).unwrap();
    let mut new = Log { now: ClusterTime(9_000_000), ..Log::empty() };
    for part in parts {
        new.apply(|entry| entry.restore = Some(part));
    }

    // An interrupted restore starts over.
    for command in rest.fleets.iter().chain(&rest.fleets).chain(rest.fleets.first()) {
        new.command(command.clone());
    }

    new.command(FleetCommand::Define(definitions()));
    new.wait(0);
    new.wait(59_999);
    assert_eq!((new.counts(), new.alerts().len()), ([0, 3, 0], 0));

    new.connect(3, "returns");
    new.connect(3, "dead");
    new.wait(1);

    let alerts = new.alerts();
    assert_eq!(alerts[0], AlertChange { alert: open, cleared: Some(ClearReason::Resolved) });
    assert_eq!((alerts.len(), alerts[1].alert.client_id()), (2, Some(&id("lost"))));
}

#[test]
fn fleets_keep_their_bytes() {
    let mut definitions = definitions();
    for condition in [
        AlertCondition::Silent { for_s: 5 },
        AlertCondition::Flapping { count: 3, window_s: 600 },
        AlertCondition::OnlineShare { below_basis_points: 9000, for_s: 7 },
    ] {
        let name = condition.name().to_owned();
        definitions.rules.push(AlertRule {
            name,
            fleet: "all".to_owned(),
            condition,
            group: false,
            options: Default::default(),
        });
    }

    definitions.mutes.push(Mute { fleet: "all".to_owned(), client_id: Some("c".to_owned()), ..Mute::default() });
    let mut log = Log::empty();
    log.command(FleetCommand::Define(definitions.clone()));

    for (node, client) in [(1, "a"), (1, "b"), (2, "c"), (2, "c"), (3, "c")] {
        log.connect(node, client);
    }

    log.maintain(FENCE);
    log.wait(60_000);

    let epoch = log.state.presence.record("c").unwrap().epoch();
    let closed = Activity::Closed { epoch: Epoch(1), at_ms: 2000, is_by_cluster: false };
    let reports = [Activity::Publishing(epoch), Activity::Quiet(epoch), closed, Activity::HttpPublish]
        .map(|activity| ActivityReport { client_id: id("c"), since_ms: 1000, has_published: true, activity })
        .to_vec();
    let owner = Owner { node: NodeId(3), ..OWNER };
    let report = FleetCommand::Report(ActivityBatch { owner, number: 4, revision: 1, sent_at_ms: 7000, reports });
    log.command(report.clone());

    let (entry, outcome) = log.retire("b");
    let written = [
        ("an entry", entry.encode().unwrap()),
        ("its outcome", Partition::encode_outcome(&outcome).unwrap()),
        ("its state", ReplicatedState::encode(&log.state).unwrap()),
    ];

    let stored = stored_in(8, "partition-fleets", &written);
    assert!(stored.iter().all(|bytes| bytes[0] == 8));
    assert_eq!(Partition::decode_command(&stored[0]).unwrap(), entry);

    // An outcome is neither stored nor sent to another node.
    assert_eq!(PartitionOutcome::decode(&written[1].1).unwrap(), outcome);

    let decoded = Partition::decode(&stored[2]).unwrap();
    assert_eq!((&decoded.fleets, decoded.presence.feed()), (&log.state.fleets, log.state.presence.feed()));

    let commands = vec![
        FleetCommand::Define(definitions),
        FleetCommand::Scan { through: log.now },
        FleetCommand::Tick { through: log.now },
        FleetCommand::Resume,
        FleetCommand::ResumeShares,
        FleetCommand::Evaluate { revision: 1, at: log.now, readings: vec![("down".to_owned(), Reading::default())] },
        report,
        FleetCommand::RetireOffline { fleet: "all".to_owned(), for_ms: 9, after: Some(id("a")) },
    ];

    let restore = decoded.fleets.into_restored(0);
    hold_in(8, "fleet-commands", &[("commands", commands), ("a restore", restore)]);
    hold_in(8, "fleet-extend-grace", &[("the command", FleetCommand::ExtendGrace)]);

    let mutes = vec![rollcall_fleets::Mute { fleet: "all".to_owned(), ..Default::default() }];
    hold_in(9, "fleet-set-mutes", &[("the command", FleetCommand::SetMutes { revision: 1, mutes })]);
}

#[test]
fn a_device_that_is_retired_while_online_raises_no_alert_until_it_has_connected_again() {
    let mut log = Log::with_fleet();
    log.connect(1, "leaves");
    log.connect(1, "returns");
    log.command(FleetCommand::RetireClient(id("leaves")));
    log.command(FleetCommand::RetireClient(id("returns")));
    assert_eq!(log.counts(), [0, 0, 0]);

    // A scan visits the online devices, and must not end their retirement.
    log.command(FleetCommand::Define(Definitions { revision: 2, ..definitions() }));
    log.wait(0);
    assert_eq!(log.counts(), [0, 0, 0]);

    log.connect(2, "returns");
    log.maintain(FENCE);
    log.wait(600_000);
    assert_eq!(log.counts(), [1, 0, 0]);
    assert_eq!(log.alerts(), []);
}

#[test]
fn repeating_a_decommissioning_clears_an_open_alert_once() {
    let mut log = Log::with_fleet();
    log.connect(1, "a");
    log.maintain(FENCE);
    log.wait(60_000);

    for _ in 0..2 {
        log.command(FleetCommand::RetireClient(id("a")));
        log.command(FleetCommand::ForgetClient(id("a")));
        log.wait(60_000);
    }

    let cleared: Vec<_> = log.alerts().iter().map(|change| change.cleared).collect();
    assert_eq!(cleared, [None, Some(ClearReason::Retired)]);
    assert_eq!(log.counts(), [0, 0, 0]);
}

#[test]
fn a_later_fleet_does_not_find_a_forgotten_client_and_an_online_client_is_not_forgotten() {
    let mut log = Log::empty();
    log.connect(1, "gone");
    log.connect(2, "online");
    log.maintain(FENCE);
    log.command(FleetCommand::ForgetClient(id("gone")));

    log.command(FleetCommand::Define(definitions()));
    log.command(FleetCommand::ForgetClient(id("online")));
    log.wait(600_000);
    assert_eq!(log.counts(), [1, 0, 0]);
    assert_eq!(log.alerts(), []);
}

#[test]
fn the_commands_that_decommission_need_format_10() {
    let commands = vec![FleetCommand::RetireClient(id("a")), FleetCommand::ForgetClient(id("a"))];
    for command in &commands {
        let (entry, _) = Log::empty().command(command.clone());
        let bytes = entry.encode().unwrap();
        assert_eq!((bytes[0], Partition::decode_command(&bytes).unwrap()), (10, entry));
    }

    hold_in(10, "fleet-decommissioning", &[("commands", commands)]);
}

#[test]
fn alerts_that_are_grouped_by_a_label_keep_their_bytes() {
    let mut definitions = definitions();
    definitions.rules[0].options.group_by = Some("site".to_owned());

    let mut log = Log::empty();
    let (defined, _) = log.command(FleetCommand::Define(definitions));
    let enable = FleetCommand::EnableDetails { console_url: "https://rollcall.example".into() };
    log.command(enable.clone());
    log.connect(1, "a");
    log.maintain(FENCE);
    log.wait(60_000);

    let mut sums = LabelSums::default();
    let changes = log.state.fleets.tally_changes(&sums.cursors(PartitionId(3))).unwrap();
    sums.use_revision(1);
    sums.add(PartitionId(3), changes.clone());
    let evaluation = log.state.fleets.group_evaluations(&mut sums, log.now).remove(0);
    log.command(evaluation.clone());
    assert!(log.alerts()[0].alert.is_caused_by_node());

    let written = [("an entry", defined.encode().unwrap()), ("a state", ReplicatedState::encode(&log.state).unwrap())];
    let stored = stored_in(10, "partition-alert-groups", &written);
    assert!(stored.iter().all(|bytes| bytes[0] == 10));
    assert_eq!(Partition::decode_command(&stored[0]).unwrap(), defined);

    let decoded = Partition::decode(&stored[1]).unwrap();
    assert_eq!((&decoded.fleets, decoded.presence.feed()), (&log.state.fleets, log.state.presence.feed()));

    let causes = FleetCommand::SetCauses { revision: 1, rule: "down".to_owned(), causes: Default::default() };
    let commands = [("commands", vec![enable, causes, evaluation]), ("a restore", decoded.fleets.into_restored(0))];
    hold_in(10, "fleet-group-commands", &commands);
    hold_in(10, "fleet-tallies", &[("a reply", changes)]);
}

#[test]
fn pages_of_open_alerts_have_each_raised_alert_once_and_pass_healthy_devices() {
    let mut log = Log::empty();
    let mut definitions = definitions();
    let down = definitions.rules[0].clone();
    definitions.rules.push(AlertRule { name: "again".to_owned(), ..down.clone() });
    definitions.rules.push(AlertRule { name: "any".to_owned(), group: true, ..down });
    log.command(FleetCommand::Define(definitions));
    (0..150).for_each(|number| log.connect(1, &format!("{}{number}", ["!", "z"][number % 2])));
    log.maintain(FENCE);
    let claim = |number| ClaimDetails { client_id: id(&format!("healthy-{number}")), ..minimal_claim() };
    let operations = (0..9000).map(|number| Operation::Claim(Box::new(claim(number)))).collect();
    let batch = Batch { owner: Owner { node: NodeId(2), ..OWNER }, first: OperationNumber(1), operations };
    log.apply(|entry| entry.presence.batches.push(batch));
    log.wait(60_000);
    log.command(log.state.fleets.evaluation(&log.state.fleets.summaries(None), log.now).unwrap());

    let mut found = Vec::new();
    let mut after = Some(None);
    while let Some(from) = after {
        let page = open_alerts::page(&log.state, &ClientSelection::After(from));
        found.extend(page.clients.iter().filter_map(|(_, entry)| alert_change_of(entry.as_ref()?)));
        after = (!page.is_complete).then(|| Some(page.clients.last().unwrap().0.clone()));
    }
    found.sort_by_key(|change| change.alert.id);
    assert_eq!((found.len(), found), (301, log.alerts()));

    let listed = open_alerts::page(&log.state, &ClientSelection::Listed(vec![id("unknown"), id("z1")]));
    assert_eq!(Vec::from_iter(listed.clients.iter().map(|(_, entry)| entry.is_some())), [false, true, true]);
}
