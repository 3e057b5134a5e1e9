//! The bytes of unconfirmed wills, their reports and their query.

use crate::{
    reads::presence_reads::{PartitionQuery, query_state},
    replica::{ReplicatedState as _, partition::Partition},
    stored_test::{LIMITS, assert_state},
    writes::encoded_size::minimal_claim,
};
use rollcall_presence::{
    Batch, ClaimDetails, MaintenanceStep, Operation, PartitionCommand, SenderReport, WillRecipient, WillReport,
};
use rollcall_test_stored_bytes::{hold_in, read_stored, stored_in};
use rollcall_types::{
    ClusterTime, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, Message, MessageProperties, NodeId,
    OperationNumber, Owner, PartitionId, QoS, Will,
};

#[test]
fn unconfirmed_and_reissued_wills_keep_their_bytes_and_survive_a_snapshot() {
    let properties = MessageProperties::default();
    let message = Message { topic: "t".to_owned(), payload: vec![1], qos: QoS::AtLeastOnce, retain: true, properties };
    let details = ClaimDetails { will: Some(Will { message, delay_s: 0 }), ..minimal_claim() };
    let client = details.client_id.clone();
    let mut operations = vec![Operation::ReportWill(WillReport::Enable)];
    operations.extend(std::iter::repeat_n(Operation::SessionClaim(Box::new(details)), 3));
    operations.push(Operation::ReportWill(WillReport::Published(client.clone(), Epoch(1))));
    operations.push(Operation::ReportWill(WillReport::Failed(client.clone(), Epoch(2))));
    let owner = Owner { node: NodeId(2), incarnation: Incarnation(5) };
    let batches = vec![Batch { owner, first: OperationNumber(1), operations }];
    let command = PartitionCommand { at: ClusterTime(1000), batches, housekeeping: Vec::new() };

    let mut kept = Partition::new(PartitionId(3), LIMITS);
    let outcomes = kept.presence.apply(LogIndex(1), command.clone());
    let mut reissued = kept.clone();
    let housekeeping = vec![MaintenanceStep::FireWills { limit: 1 }];
    reissued.presence.apply(LogIndex(2), PartitionCommand { at: ClusterTime(1001), batches: Vec::new(), housekeeping });
    let query = PartitionQuery::ReissuedWills(client, Epoch(3));
    let result = query_state(&reissued, &query);
    hold_in(8, "will-reports", &[("a command and a query, with their results", (command, outcomes, query, result))]);

    let stored = read_stored(8, "takeover-wills");
    assert_state(&stored[0], &kept);
    assert_state(&stored[1], &reissued);
}

#[test]
fn a_change_of_a_will_owner_keeps_its_bytes() {
    let change =
        Operation::ChangeWillOwner { client_id: minimal_claim().client_id, epoch: Epoch(3), will_owner: vec![7] };
    hold_in(8, "will-owner-change", &[("operation", change)]);
}

#[test]
fn owed_wills_and_their_reports_keep_their_bytes_and_survive_a_snapshot() {
    let properties = MessageProperties::default();
    let message = Message { topic: "t".to_owned(), payload: vec![1], qos: QoS::AtLeastOnce, retain: true, properties };
    let details = ClaimDetails { will: Some(Will { message, delay_s: 0 }), ..minimal_claim() };
    let client_id = details.client_id.clone();

    let sent = vec![(WillRecipient::RetainedStore, FeedPosition { index: LogIndex(2), ordinal: 2 })];
    let reports = [SenderReport::Begin, SenderReport::End, SenderReport::Begin, SenderReport::Sent(sent)];
    let mut operations = vec![
        Operation::SessionClaim(Box::new(details)),
        Operation::Release { client_id, epoch: Epoch(1), reason: DisconnectReason::ConnectionLost },
    ];
    operations.extend(reports.map(|report| Operation::ReportWill(WillReport::Sender(report))));

    let owner = Owner { node: NodeId(2), incarnation: Incarnation(5) };
    let batches = vec![Batch { owner, first: OperationNumber(1), operations }];
    let housekeeping = vec![MaintenanceStep::KeepOwedWills];
    let first = PartitionCommand { at: ClusterTime(1000), batches: Vec::new(), housekeeping };
    let second = PartitionCommand { at: ClusterTime(1001), batches, housekeeping: Vec::new() };
    hold_in(11, "owed-will-commands", &[("the start", first.clone()), ("a will and reports", second.clone())]);

    let mut partition = Partition::new(PartitionId(3), LIMITS);
    partition.presence.apply(LogIndex(1), first);
    partition.presence.apply(LogIndex(2), second);
    assert!(!partition.presence.owed_wills().is_empty());

    let stored = stored_in(11, "owed-wills", &[("a sender and a will", partition.encode().unwrap())]);
    assert_state(&stored[0], &partition);
}
