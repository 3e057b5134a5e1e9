//! Data that a cluster of any release can store, and the check that another cluster has all of it.

use super::{load::connected, publish, take, text_of};
use crate::common::{call, total};
use crate::inboxes::devices::{self, Fleet, arrive, assert_gets, persistent, resume, subscribed};
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::Version;
use serde_json::{Value, json};

const RETAINED_TOPIC: &str = "stored/retained";
const USER_PATH: &str = "users/stored-user";
const RETURNING_CLIENT: &str = "returning";

pub(super) struct Stored {
    /// The epoch of the last connection of [`RETURNING_CLIENT`].
    epoch: Option<u64>,
    /// Offline sessions with queued messages. `None` for release 0.1.0, which loses them when it stops.
    sessions: Option<Fleet>,
}

impl Stored {
    pub(super) fn write(cluster: &Cluster) -> Stored {
        let user =
            call(cluster, (0, ADMIN), "PUT", USER_PATH, &json!({"password": "a long password", "role": "client"}));
        assert!(user.status < 300, "{} {}", user.status, user.text());

        publish(cluster, 0, RETAINED_TOPIC, std::iter::once("kept".to_owned()), true);

        // Every scenario stops this node, so release 0.1.0 always loses the session.
        let returning = persistent(Version::V5, RETURNING_CLIENT);
        subscribed(cluster, 2, &returning, "stored/returning", 1).disconnect().unwrap();
        let epoch = cluster.answer(0, RETURNING_CLIENT).epoch;
        assert!(epoch.is_some());

        let mut fleet = Fleet::away_from(cluster, 0, "stored-queue");
        fleet.queue(cluster, 1, 2, 10);

        let has_inboxes = total(cluster, 0, "rollcall_raft_applied_index", "inboxes-") > 0.0;
        Stored { epoch, sessions: has_inboxes.then_some(fleet) }
    }

    /// Call it only once: it consumes the queued messages.
    pub(super) fn assert_whole(self, cluster: &Cluster, place: usize) {
        assert_eq!(call(cluster, (place, ADMIN), "GET", USER_PATH, &Value::Null).status, 200);
        assert_eq!(cluster.answer(place, RETURNING_CLIENT).epoch, self.epoch);

        // A node may send the retained message before its SUBACK.
        let mut reader = connected(cluster.nodes[place].addresses.mqtt, "reader").unwrap();
        let early = reader.subscribe_at(RETAINED_TOPIC, 1).unwrap();
        let mut retained: Vec<_> =
            early.iter().filter_map(|packet| packet.delivered(Version::V5)).map(text_of).collect();
        retained.extend(take(&mut reader, 1 - retained.len()));
        assert_eq!(retained, [(RETAINED_TOPIC.to_owned(), "kept".to_owned())]);

        let returning = persistent(Version::V5, RETURNING_CLIENT);
        let (connection, is_present) = arrive(cluster, place, &returning);
        assert_eq!(is_present, self.sessions.is_some());
        connection.disconnect().unwrap();

        if let Some(mut fleet) = self.sessions {
            fleet.collect(cluster, place);
        }

        // A client that the old data knows has a working session from now on.
        subscribed(cluster, place, &returning, "stored/returning", 1).disconnect().unwrap();
        devices::publish(cluster, place, "stored/returning", 1, 0..3);
        assert_gets(&mut resume(cluster, place, &returning), 0..3);
    }
}
