//! Runs a node's Raft groups: the cluster group, and the partitions and inbox groups placed on the node. On top of Raft
//! it provides batched proposals, forwarding to the leader, read points, follower reads and feeds.
//!
//! Start reading at [`Replication`]. Other crates contain the state machines (`presence`, `cluster`), the log format
//! (`storage`), links between nodes (`mesh`), leases (`controller`), and clients and sessions (`broker`).
//!
//! Only this crate and `storage` use openraft.

#![forbid(unsafe_code)]

#[cfg(test)]
mod asked_test;
mod backup;
mod clock;
mod config;
mod feed_sink;
mod feeds;
mod fleets;
mod groups;
mod hosting;
mod identities;
mod inboxes;
mod messages;
pub mod metrics;
mod opaque;
pub mod payload;
mod reads;
mod replica;
mod replication;
mod retained;
mod salvage;
mod spool_reader;
#[cfg(test)]
mod stored_cluster_test;
#[cfg(test)]
mod stored_retained_test;
#[cfg(test)]
mod stored_test;
#[cfg(test)]
mod stored_watches_test;
#[cfg(test)]
mod stored_wills_test;
mod writes;

pub use backup::offline_replica::load_offline_replica;
pub use backup::repartition::{Repartition, RepartitionError, SplitPartition};
pub use backup::restore::{RestoreClocks, RestoredSeparately, account_steps, backed_up_replicas, partition_parts};
pub use backup::restore_client::{RestoreClient, RestoreProposal, RestoreUnavailable};
pub use backup::session_parts::{decode_sessions_part, decode_source_state};
pub use backup::session_reads::SessionBackupReader;
pub use backup::spool_parts::{SpoolPart, decode_spool_part};
pub use backup::state_reads::GroupStateReader;
pub use clock::boot_time;
pub use config::{DISK_STALL_TIMEOUT, GroupsConfig, INITIAL_FEED_LIMITS};
pub use feed_sink::FeedSink;
pub use feeds::Feeds;
pub use feeds::reads::{FeedRead, is_filterable, read_feed, read_feed_for_inboxes, until_filterable};
pub use fleets::client::FleetClient;
pub use groups::disk_watch::WriteFault;
pub use groups::group::{Group, GroupError, GroupHandle};
pub use groups::health::EgressProbation;
pub use groups::hosted::{HostedInboxes, HostedPartition};
pub use groups::inbox_storage::{messages::MessageStore, state::Inboxes};
pub use groups::live_nodes::NodeLiveness;
pub use groups::stores::{AnyStores, Archive, DiskStatus, SavedTerm, Stores};
pub use groups::term_check::writable_format_in_reply;
pub use groups::{Groups, Topology};
pub use identities::client::IdentityClient;
pub use inboxes::client::InboxClient;
pub use inboxes::routes::InboxRoutes;
pub use opaque::Opaque;
pub use reads::queries::Queries;
pub use reads::read_point::{ReadPointQuery, ReadPointResult, ReadPoints};
pub use reads::resync_page::ResyncPage;
pub use replica::fleets::is_device;
pub use replica::machine::{Snapshots, run_blocking};
pub use replica::partition::{Partition, PartitionEntry, PartitionOutcome};
pub use replica::read_guard::ReplicaReadGuard;
pub use replica::restore::{RestoreOutcome, RestorePart};
pub use replica::{AppliedPosition, AppliedState, Replica, ReplicatedState};
pub use replication::Replication;
pub use retained::client::RetainedClient;
pub use rollcall_storage::next_tick;
pub use salvage::{SalvageRequest, salvage};
pub use spool_reader::{SpoolPage, SpoolRead, read_spool};
pub use writes::cluster_client::{ChangeError, ClusterClient};
pub use writes::format_adoption::AdoptionBlocked;
pub use writes::presence_client::PresenceClient;
pub use writes::session_extension::SessionExtension;
