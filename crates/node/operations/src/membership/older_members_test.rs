//! The start-up check, against a mesh that responds as the members of earlier releases do.

use crate::{errors::StartError, membership::older_members};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_cluster::{DirectoryId, FormedCluster, Hello, NodeAddresses};
use rollcall_contracts::{PeerCall, PeerHandler};
use rollcall_mesh::{HelloSource, Mesh, MeshConfig};
use rollcall_raft::payload;
use rollcall_types::{NodeId, NodeName, formats::MIN_SERVING_FORMAT};
use std::{net::TcpListener, sync::Arc};

const CLUSTER_ID: &str = "ours";
/// The key of the field `writes` in a `ConfirmTermReply`.
const WRITES_KEY: u8 = 0x10;

#[derive(Clone, Copy)]
struct Member {
    cluster_id: &'static str,
    /// Releases up to 0.5.0 omit it.
    format_in_hello: Option<u8>,
    /// Release 0.1.0 omits it.
    writes: Option<u8>,
}

impl Member {
    fn writing(writes: Option<u8>) -> Self {
        Member { cluster_id: CLUSTER_ID, format_in_hello: None, writes }
    }

    fn start(self, name: &str) -> (Mesh, String) {
        self.start_on(TcpListener::bind("127.0.0.1:0").unwrap(), name)
    }

    fn start_on(self, listener: TcpListener, name: &str) -> (Mesh, String) {
        let address = listener.local_addr().unwrap().to_string();
        let mut config = MeshConfig::new(listener, address.clone(), "test".to_owned(), NodeName(name.to_owned()));
        config.secret = Some("a secret".to_owned());

        (Mesh::start(config, Arc::new(self), Arc::new(self)).unwrap(), address)
    }

    /// Runs the check of a starting node against this member.
    async fn check(self) -> Result<(), StartError> {
        let (member, address) = self.start("old");
        member.identify(NodeId(1), self.cluster_id.to_owned());
        let (starting, _) = Member::writing(None).start("new");

        older_members::check(&starting, CLUSTER_ID, [&address], false).await
    }
}

impl HelloSource for Member {
    fn hello(&self) -> Vec<u8> {
        let cluster = FormedCluster {
            cluster_id: self.cluster_id.to_owned(),
            cluster_name: "test".to_owned(),
            members: Vec::new(),
        };
        let hello = Hello {
            name: NodeName("old".to_owned()),
            directory: DirectoryId([1; 16]),
            addresses: NodeAddresses::default(),
            seeds_hash: 0,
            expect_nodes: 3,
            cluster_name: "test".to_owned(),
            partitions: 1,
            replicas: 3,
            lease_ms: 3000,
            formed: Some(cluster),
        };

        payload::encode_with_tail(&hello, self.format_in_hello.as_ref()).unwrap()
    }
}

#[async_trait]
impl PeerHandler for Member {
    async fn handle(&self, _: PeerCall) -> Result<Bytes, String> {
        Ok(self.writes.into_iter().flat_map(|writes| [WRITES_KEY, writes]).collect())
    }

    async fn install_snapshot(&self, _: NodeId, _: u32, _: Bytes, _: Bytes) -> Result<Bytes, String> {
        Err("no replicas".to_owned())
    }
}

#[tokio::test]
async fn a_member_below_the_serving_format_is_named_with_both_ways_forward() {
    for (format_in_hello, writes) in [(None, None), (None, Some(9)), (Some(MIN_SERVING_FORMAT), Some(9))] {
        let message = Member { format_in_hello, ..Member::writing(writes) }.check().await.unwrap_err().to_string();

        for words in ["beside old", "data is unchanged", "each release in turn", "stop all members"] {
            assert!(message.contains(words), "{writes:?}: {message}");
        }
    }
}

#[tokio::test]
async fn a_member_that_is_unreachable_at_first_is_found_before_the_conversion() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [listener.local_addr().unwrap().to_string()].into();
    let (starting, _) = Member::writing(None).start("new");

    let check = async {
        older_members::wait_for_any(&starting, "new", &addresses).await;
        older_members::check(&starting, CLUSTER_ID, &addresses, false).await
    };
    let late_start = async {
        // Nothing accepts connections yet, so this check takes as long as one unanswered request.
        older_members::check(&starting, CLUSTER_ID, &addresses, false).await.unwrap();
        Member::writing(None).start_on(listener, "old")
    };

    let (checked, _member) = tokio::join!(check, late_start);
    assert!(matches!(checked, Err(StartError::OlderMembers { .. })));
}

#[tokio::test]
async fn a_member_of_the_previous_release_is_accepted() {
    let format = Some(MIN_SERVING_FORMAT);
    Member { format_in_hello: format, ..Member::writing(format) }.check().await.unwrap();
}

/// That member exits by itself if `cluster.keep_way_back` holds it back.
#[tokio::test]
async fn a_member_of_this_release_is_accepted_whatever_it_writes() {
    Member { format_in_hello: Some(payload::CLUSTER_FORMAT_VERSION), ..Member::writing(Some(6)) }
        .check()
        .await
        .unwrap();
}

#[tokio::test]
async fn an_old_node_of_another_cluster_is_ignored() {
    Member { cluster_id: "theirs", ..Member::writing(Some(6)) }.check().await.unwrap();
}
