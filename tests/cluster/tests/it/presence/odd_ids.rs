//! Client ids that are hard to write into a path: each must be found under its own name, and under no other.

use crate::common::ALL;
use rollcall_test_cluster::mqtt::Version;
use rollcall_test_cluster::{Cluster, mqtt::user_connect};

fn any_client_id_round_trips_through_the_path(cluster: &Cluster) {
    let odd = [
        "a/b",
        "a//b",
        "/",
        "100%",
        "a%2Fb",
        "a+b",
        "a b",
        " ",
        "😀",
        "naïve",
        "..",
        ".",
        "a/../b",
        "?",
        "a?b=c",
        "#",
        "a#b",
        "a;b",
        "a&b=c",
        "\"quoted\"",
        "back\\slash",
        "tab\there",
        "ключ",
        "~!@$^*()_-=[]{}|:'<>,",
    ];

    let _open: Vec<_> = odd.iter().map(|id| cluster.connect_as(0, &user_connect(Version::V5, id))).collect();
    for place in ALL {
        for id in odd {
            let answer = cluster.ask(place, id).unwrap();
            assert!(answer.online, "{id:?} at node {place}: {answer:?}");
        }

        // Close relatives that nobody holds.
        for id in ["ab", "100", "100%25", "a%252Fb", "a%20b", "%F0%9F%98%80", "b", "A/b"] {
            assert!(!cluster.ask(place, id).unwrap().online, "{id:?} at node {place}");
        }
    }
}

fn an_id_of_60_000_bytes_is_answered(cluster: &Cluster) {
    let id = "x".repeat(60_000);
    let _open = cluster.connect(2, &id);
    for place in ALL {
        assert!(cluster.ask(place, &id).unwrap().online);
        assert!(!cluster.ask(place, &id[1..]).unwrap().online);
    }
}

#[test]
fn odd_client_ids_are_found_on_every_node() {
    let cluster = Cluster::beside_others();
    any_client_id_round_trips_through_the_path(&cluster);
    an_id_of_60_000_bytes_is_answered(&cluster);
}
