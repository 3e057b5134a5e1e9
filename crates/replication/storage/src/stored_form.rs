//! The stored form of openraft's types.
//!
//! The layouts here are part of the stored format, and never change. Encode a value as [`Stored`], or mark a field with
//! `#[serde(with = "stored_form")]`.

use crate::raft_types::{
    CommittedLeaderId, Entry, EntryPayload, LeaderId, LogId, LogPayload, Membership, SnapshotMeta, StoredMembership,
    Vote,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::BTreeSet;

/// A type of openraft that has a layout of ours.
pub trait StoredForm: Sized {
    type Layout: Serialize + de::DeserializeOwned;

    /// Copies no command: the layout of an entry shares its bytes.
    fn to_layout(&self) -> Self::Layout;

    fn from_layout(layout: Self::Layout) -> Result<Self, &'static str>;
}

/// A value that serde encodes in its stored form.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "T: StoredForm")]
pub struct Stored<T>(#[serde(with = "self")] pub T);

pub fn serialize<T: StoredForm, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_layout().serialize(serializer)
}

pub fn deserialize<'de, T: StoredForm, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_layout(T::Layout::deserialize(deserializer)?).map_err(de::Error::custom)
}

impl<T: StoredForm> StoredForm for Option<T> {
    type Layout = Option<T::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.as_ref().map(T::to_layout)
    }

    fn from_layout(layout: Self::Layout) -> Result<Self, &'static str> {
        layout.map(T::from_layout).transpose()
    }
}

#[derive(Serialize, Deserialize)]
pub struct LogIdLayout {
    term: u64,
    index: u64,
}

impl StoredForm for LogId {
    type Layout = LogIdLayout;

    fn to_layout(&self) -> LogIdLayout {
        LogIdLayout { term: self.leader_id.term, index: self.index }
    }

    fn from_layout(layout: LogIdLayout) -> Result<Self, &'static str> {
        Ok(LogId::new(CommittedLeaderId::new(layout.term), layout.index))
    }
}

#[derive(Serialize, Deserialize)]
pub struct VoteLayout {
    term: u64,
    /// Always present.
    node: Option<u64>,
    committed: bool,
}

impl StoredForm for Vote {
    type Layout = VoteLayout;

    fn to_layout(&self) -> VoteLayout {
        VoteLayout { term: self.leader_id.term, node: Some(self.leader_id.voted_for), committed: self.committed }
    }

    fn from_layout(layout: VoteLayout) -> Result<Self, &'static str> {
        let voted_for = layout.node.ok_or("a vote names no node")?;

        Ok(Vote { leader_id: LeaderId { term: layout.term, voted_for }, committed: layout.committed })
    }
}

#[derive(Serialize, Deserialize)]
pub struct MembershipLayout {
    voter_sets: Vec<BTreeSet<u64>>,
    /// All voters and learners.
    members: BTreeSet<u64>,
}

impl StoredForm for Membership {
    type Layout = MembershipLayout;

    fn to_layout(&self) -> MembershipLayout {
        let members = self.nodes().map(|(id, _)| *id).collect();

        MembershipLayout { voter_sets: self.get_joint_config().clone(), members }
    }

    fn from_layout(layout: MembershipLayout) -> Result<Self, &'static str> {
        Membership::new(layout.voter_sets, layout.members).map_err(|_| "a voter is not a member")
    }
}

#[derive(Serialize, Deserialize)]
pub struct StoredMembershipLayout {
    entry: Stored<Option<LogId>>,
    membership: MembershipLayout,
}

impl StoredForm for StoredMembership {
    type Layout = StoredMembershipLayout;

    fn to_layout(&self) -> StoredMembershipLayout {
        StoredMembershipLayout { entry: Stored(*self.log_id()), membership: self.membership().to_layout() }
    }

    fn from_layout(layout: StoredMembershipLayout) -> Result<Self, &'static str> {
        Ok(StoredMembership::new(layout.entry.0, Membership::from_layout(layout.membership)?))
    }
}

#[derive(Serialize, Deserialize)]
pub struct EntryLayout {
    id: Stored<LogId>,
    payload: PayloadLayout,
}

#[derive(Serialize, Deserialize)]
enum PayloadLayout {
    Blank,
    Command(LogPayload),
    Membership(MembershipLayout),
}

impl StoredForm for Entry {
    type Layout = EntryLayout;

    fn to_layout(&self) -> EntryLayout {
        let payload = match &self.payload {
            EntryPayload::Blank => PayloadLayout::Blank,
            EntryPayload::Normal(command) => PayloadLayout::Command(command.clone()),
            EntryPayload::Membership(membership) => PayloadLayout::Membership(membership.to_layout()),
        };

        EntryLayout { id: Stored(self.log_id), payload }
    }

    fn from_layout(layout: EntryLayout) -> Result<Self, &'static str> {
        let payload = match layout.payload {
            PayloadLayout::Blank => EntryPayload::Blank,
            PayloadLayout::Command(command) => EntryPayload::Normal(command),
            PayloadLayout::Membership(membership) => EntryPayload::Membership(Membership::from_layout(membership)?),
        };

        Ok(Entry { log_id: layout.id.0, payload })
    }
}

#[derive(Serialize, Deserialize)]
pub struct SnapshotMetaLayout {
    last: Stored<Option<LogId>>,
    membership: StoredMembershipLayout,
    /// Always empty.
    reserved: String,
}

impl StoredForm for SnapshotMeta {
    type Layout = SnapshotMetaLayout;

    fn to_layout(&self) -> SnapshotMetaLayout {
        SnapshotMetaLayout {
            last: Stored(self.last_log_id),
            membership: self.last_membership.to_layout(),
            reserved: String::new(),
        }
    }

    fn from_layout(layout: SnapshotMetaLayout) -> Result<Self, &'static str> {
        let last_membership = StoredMembership::from_layout(layout.membership)?;

        Ok(SnapshotMeta { last_log_id: layout.last.0, last_membership })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_metadata_of_an_empty_snapshot_is_five_zero_bytes() {
        let empty = Stored(SnapshotMeta::default());

        assert_eq!(postcard::to_vec(&empty).unwrap(), [0; 5]);
        assert_eq!(postcard::from_bytes(&[0; 5]), Ok(empty));
    }

    #[test]
    fn a_vote_without_a_node_is_rejected() {
        assert_eq!(postcard::from_bytes(&[7, 1, 3, 1]), Ok(Stored(Vote::new_committed(7, 3))));
        assert!(postcard::from_bytes::<Stored<Vote>>(&[7, 0, 1]).is_err());
    }

    #[test]
    fn a_voter_that_is_not_a_member_is_rejected() {
        assert!(postcard::from_bytes::<Stored<Membership>>(&[1, 1, 5, 1, 5]).is_ok());
        assert!(postcard::from_bytes::<Stored<Membership>>(&[1, 1, 5, 1, 6]).is_err());
    }
}
