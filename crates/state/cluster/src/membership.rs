//! Applies the commands that change members, incarnations and partition placement.

use crate::{
    ClusterOutcome, ClusterRefusal, ClusterState, DirectoryId, MEMBERS_MAX, Member, NodeAddresses, state::limit_reached,
};
use rollcall_types::{Incarnation, NodeId, NodeName, PartitionId};
use std::collections::BTreeSet;

impl ClusterState {
    pub(crate) fn register(
        &mut self,
        node: NodeId,
        directory: DirectoryId,
        addresses: NodeAddresses,
        after: Incarnation,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        self.ensure_not_restoring()?;
        if let Some((holder, _)) = self.members.iter().find(|(id, m)| **id != node && m.directory == directory) {
            return Err(ClusterRefusal::DirectoryTaken { node: *holder });
        }
        let member = self.members.get_mut(&node).ok_or(ClusterRefusal::UnknownMember { node })?;
        if member.leaving {
            return Err(ClusterRefusal::Leaving { node });
        }
        if member.incarnation != after {
            return Err(ClusterRefusal::NotTheLast { last: member.incarnation });
        }
        if let Some(incarnation) = member.live_incarnation().filter(|_| member.directory != directory) {
            return Err(ClusterRefusal::StillAlive { incarnation });
        }
        member.retired = member.incarnation;
        member.incarnation = Incarnation(member.incarnation.0.saturating_add(1));
        member.directory = directory;
        member.addresses = addresses;
        let incarnation = member.incarnation;
        self.liveness.clear_node(node);
        Ok(ClusterOutcome::Registered { incarnation })
    }

    pub(crate) fn retire(&mut self, node: NodeId, up_to: Incarnation) -> Result<ClusterOutcome, ClusterRefusal> {
        let Some(member) = self.members.get_mut(&node) else {
            let retired = self.departed.get(&node).ok_or(ClusterRefusal::UnknownMember { node })?;
            return Ok(ClusterOutcome::Retired { up_to: *retired });
        };
        // Cap at the last assigned incarnation, so that a future incarnation is not retired in advance.
        member.retired = member.retired.max(up_to.min(member.incarnation));
        Ok(ClusterOutcome::Retired { up_to: member.retired })
    }

    pub(crate) fn set_placement(
        &mut self,
        partition: PartitionId,
        replicas: Vec<NodeId>,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        let distinct: BTreeSet<NodeId> = replicas.iter().copied().collect();
        let known = self.placement.contains_key(&partition);
        let members = replicas.iter().all(|node| self.members.contains_key(node));
        if !known || replicas.is_empty() || distinct.len() != replicas.len() || !members {
            return Err(ClusterRefusal::InvalidPlacement);
        }
        let before = self.placement.insert(partition, replicas).unwrap_or_default();
        let after = self.replicas_of(partition);
        if before == after {
            return Ok(ClusterOutcome::Unchanged);
        }
        if before.iter().copied().collect::<BTreeSet<_>>() != distinct {
            // Former replicas may still vote, so they must keep their data until the group confirms the new placement.
            let former = self.moving.entry(partition).or_default();
            former.extend(before);
            former.retain(|node| !distinct.contains(node));
            if let Some(inboxes) = &mut self.inbox_groups {
                inboxes.arrived.remove(&partition);
            }
        }
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn add_member(
        &mut self,
        name: NodeName,
        directory: DirectoryId,
        addresses: NodeAddresses,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        let mut replaced = None;
        for (node, member) in self.members.iter().filter(|(_, member)| !member.leaving || member.directory == directory)
        {
            match (member.name == name, member.directory == directory) {
                (true, true) if !member.leaving => return Ok(ClusterOutcome::MemberAdded { node: *node }),
                (_, true) => return Err(ClusterRefusal::DirectoryTaken { node: *node }),
                (true, false) => replaced = Some((*node, member.live_incarnation())),
                (false, false) => {}
            }
        }
        match replaced {
            Some((_, Some(incarnation))) => return Err(ClusterRefusal::StillAlive { incarnation }),
            Some((node, None)) if !self.has_registered(node) => return Err(ClusterRefusal::NameTaken { node }),
            _ => {}
        }
        if self.members.len() >= MEMBERS_MAX {
            return Err(limit_reached(MEMBERS_MAX));
        }
        let highest = self.members.keys().chain(self.departed.keys()).max().map_or(0, |node| node.0);
        let node = NodeId(highest.saturating_add(1));
        let (incarnation, retired) = (Incarnation(0), Incarnation(0));
        let leaving = false;
        let member = Member { name, directory, addresses, joined_at: self.real_now(), incarnation, retired, leaving };
        self.members.insert(node, member);
        if let Some((former, _)) = replaced {
            self.mark_leaving(former);
        }
        Ok(ClusterOutcome::MemberAdded { node })
    }

    /// Returns true if the node has ever registered an incarnation. If not, it may be about to do so with the data
    /// directory that it joined with, so it must not be replaced.
    fn has_registered(&self, node: NodeId) -> bool {
        self.last_incarnation(node) > Incarnation(0)
    }

    fn mark_leaving(&mut self, node: NodeId) {
        if let Some(member) = self.members.get_mut(&node) {
            member.leaving = true;
        }
    }

    pub(crate) fn leave(&mut self, node: NodeId) -> Result<ClusterOutcome, ClusterRefusal> {
        if self.departed.contains_key(&node) {
            return Ok(ClusterOutcome::Unchanged);
        }
        let member = self.members.get(&node).ok_or(ClusterRefusal::UnknownMember { node })?;
        if member.leaving {
            return Ok(ClusterOutcome::Unchanged);
        }
        if self.members.values().filter(|member| !member.leaving).count() == 1 {
            return Err(ClusterRefusal::LastMember);
        }
        self.mark_leaving(node);
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn remove_member(&mut self, node: NodeId) -> Result<ClusterOutcome, ClusterRefusal> {
        if self.departed.contains_key(&node) {
            return Ok(ClusterOutcome::Unchanged);
        }
        let member = self.members.get(&node).ok_or(ClusterRefusal::UnknownMember { node })?;
        let held = self.placement.keys().filter(|partition| self.must_keep_replica(**partition, node)).count();
        if held > 0 {
            return Err(ClusterRefusal::HoldsReplicas { partitions: u16::try_from(held).unwrap_or(u16::MAX) });
        }
        if let Some(incarnation) = member.live_incarnation() {
            return Err(ClusterRefusal::StillAlive { incarnation });
        }
        if self.members.len() == 1 {
            return Err(ClusterRefusal::LastMember);
        }
        self.departed.insert(node, member.retired);
        self.members.remove(&node);
        self.liveness.clear_node(node);
        self.access.draining.remove(&node);
        Ok(ClusterOutcome::Done)
    }
}
