//! The judge. It applies every committed entry to states of its own, and holds what the nodes do against them and against the
//! promises in [`invariants`]. An operation whose outcome nobody learned has happened if it is in the log.

pub(crate) mod facts;
pub(crate) mod invariants;

use crate::world::{
    World,
    journal::{Event, Journal},
};
use facts::{Change, Connection, Facts, Figures, Query};
use invariants::{
    Verdict, acknowledged_claim_is_not_lost, claims_apply_once, cluster_rules, epochs_only_grow, events_follow_the_log,
    no_false_offline, no_lasting_false_online, one_owner_per_client, reads_are_linearizable, replicas_agree,
    will_fires_once,
};
use rollcall_cluster::ClusterState;
use rollcall_contracts::OnlineStatus;
use rollcall_presence::Transition;
use rollcall_raft::{Partition, ReplicatedState};
use rollcall_storage::{Entry, EntryPayload};
use rollcall_types::{ClientId, GroupId, LogIndex, NodeId, PartitionId};

/// The judge of one run.
pub(crate) struct Judge {
    journal: Journal,
    facts: Facts,
    pub(crate) events: events_follow_the_log::Readers,
    wills: will_fires_once::Wills,
    connects: claims_apply_once::Connects,
    reads: reads_are_linearizable::Reads,
    pub(crate) trace: Vec<String>,
}

impl Judge {
    pub(crate) fn new(partitions: u16, journal: Journal) -> Self {
        let (events, wills, connects, reads, trace) = Default::default();
        Judge { journal, facts: Facts::new(partitions), events, wills, connects, reads, trace }
    }

    pub(crate) fn figures(&self) -> Figures {
        Figures { wills: self.wills.fired(), ..self.facts.figures }
    }

    /// Returns the committed state of the cluster group.
    pub(crate) fn cluster(&self) -> &ClusterState {
        &self.facts.cluster
    }

    pub(crate) fn note(&mut self, world: &World, line: &str) {
        self.trace.push(format!("{:>6} {line}", world.elapsed()));
    }

    /// Judges what has happened since the last step.
    pub(crate) fn step(&mut self, world: &World) -> Verdict {
        self.journal.take().into_iter().try_for_each(|event| self.happened(world, event))?;
        if world.elapsed().is_multiple_of(replicas_agree::EVERY_MS) { self.replicas(world) } else { Ok(()) }
    }

    fn happened(&mut self, world: &World, event: Event) -> Verdict {
        match event {
            // Inbox groups are judged by what their subscribers get.
            Event::Committed(group, _) if group.as_inbox_group().is_some() => {}
            Event::Committed(group, entry) => self.committed(world, group, &entry)?,
            Event::Connack { socket, connection: served } => {
                let client_id = served.client_id().clone();
                let key = (self.facts.partition_of(&client_id), served.epoch());
                self.note(world, &format!("CONNACK to {client_id}, epoch {}, socket {socket}", key.1));
                let owner = acknowledged_claim_is_not_lost::of_connack(&self.facts, &client_id, key)?;
                no_false_offline::of_packet(&self.facts, owner)?;
                self.facts.connected(socket, Connection { client_id, key, owner, served, open: true });
            }
            Event::Packet { socket } => {
                no_false_offline::of_packet(&self.facts, self.facts.connections[&socket].owner)?
            }
            Event::Will { socket, of } => self.wills.delivered(socket, of)?,
            Event::Closed { socket } => self.facts.socket_closed(socket),
            Event::Left { socket } => self.wills.left_for_good(self.facts.connections[&socket].key),
            Event::FeedBegan(node, partition, at) => self.events.started(node, partition, at),
            Event::FeedRead(node, partition, entry) => self.events.read(node, partition, &entry)?,
        }

        Ok(())
    }

    fn committed(&mut self, world: &World, group: GroupId, entry: &Entry) -> Verdict {
        let index = entry.log_id.index;
        let known = self.facts.committed.entry(group).or_default();
        assert!(index <= *known, "{}: entry {index} of {group} is committed before {known}", world.place());

        if index < *known {
            return Ok(());
        }

        *known += 1;
        let EntryPayload::Normal(bytes) = &entry.payload else { return Ok(()) };
        if let Some(partition) = group.as_partition() {
            return self.partition_grew(world, partition, index, bytes.as_ref());
        }

        let command = ClusterState::decode_command(bytes.as_ref()).unwrap();
        let before = self.facts.cluster.clone();
        self.note(world, &format!("cluster {index}: {command}"));
        self.facts.cluster.apply(LogIndex(index), command);
        no_false_offline::of_retirement(world, &self.facts.cluster)?;
        cluster_rules::of_step(&before, &self.facts.cluster)
    }

    fn partition_grew(&mut self, world: &World, partition: PartitionId, index: u64, bytes: &[u8]) -> Verdict {
        let command = Partition::decode_command(bytes).unwrap().presence;
        let before = &self.facts.partitions[&partition];
        let mut after = before.clone();
        after.apply(LogIndex(index), command.clone());

        let change = Change::new(index, &command, before, &after);
        epochs_only_grow::of_step(before, &after)?;

        for event in &change.events {
            let what = match &event.transition {
                Transition::Connected => "connected",
                Transition::Disconnected(reason) => reason.name(),
                Transition::WillDue(_) => "will due",
                Transition::WillReissued(_) => "will reissued",
                Transition::Alert(_) => "alert",
            };

            let id = &event.client_id;
            let epoch = event.epoch;
            let owner = event.owner;
            self.note(world, &format!("partition {partition} {index}: {id}, epoch {epoch} of {owner}: {what}"));
        }

        one_owner_per_client::of_state(&after)?;
        claims_apply_once::of_connects(&mut self.connects, &change)?;
        events_follow_the_log::of_state(&after)?;
        will_fires_once::of_state(&after)?;
        no_false_offline::of_change(world, &self.facts, &change)?;

        will_fires_once::of_change(&mut self.wills, &change)?;
        self.events.grew(&change);
        self.facts.changed(&change);
        self.facts.partitions.insert(partition, after);
        Ok(())
    }

    fn replicas(&self, world: &World) -> Verdict {
        for (partition, truth) in &self.facts.partitions {
            for (node, hosted) in world.replicas(*partition) {
                let applied = hosted.replica().read();
                let state = &applied.state.presence;
                acknowledged_claim_is_not_lost::of_replica(&self.facts, node.id, applied.index().0, state)?;
                replicas_agree::of_replica(node.id, state, truth)?;
            }
        }

        Ok(())
    }

    /// A query begins.
    pub(crate) fn asked(&self, world: &World, node: NodeId, client_id: ClientId) -> Query {
        let partition = self.facts.partition_of(&client_id);
        let least = self.reads.least(world, partition, &client_id);
        let held = self.facts.held(world, &client_id);
        Query { client_id, partition, node, at_ms: world.elapsed(), least, held }
    }

    pub(crate) fn answered(&mut self, world: &World, query: &Query, answer: &OnlineStatus) -> Verdict {
        reads_are_linearizable::of_answer(&self.facts, query, answer)?;
        no_false_offline::of_answer(world, &self.facts, query, answer)?;
        self.reads.answered(query, answer);
        self.facts.figures.answers += 1;
        Ok(())
    }

    pub(crate) fn is_online(&self, client_id: &ClientId) -> bool {
        self.facts.status(client_id).online
    }

    /// Whether sockets and claims agree.
    pub(crate) fn converged(&self) -> Verdict {
        no_lasting_false_online::of_sockets(&self.facts)?;
        one_owner_per_client::of_sockets(&self.facts)
    }

    /// After a node's death and the promised time.
    pub(crate) fn node_is_dead(&self, node: NodeId) -> Verdict {
        no_lasting_false_online::of_dead_node(&self.facts, node)
    }

    pub(crate) fn at_the_end(&self, world: &World) -> Verdict {
        will_fires_once::at_the_end(&self.wills)?;
        acknowledged_claim_is_not_lost::at_the_end(&self.facts)?;
        self.replicas(world)
    }
}
