//! What `rollcall bench` does with persistent sessions.

use super::devices::{arrive, persistent};
use crate::common::{cli, outcome};
use rollcall_test_cluster::{Cluster, config::USER, mqtt::Version};

#[test]
fn the_load_generator_makes_fills_resumes_and_deletes_persistent_sessions() {
    let cluster = Cluster::beside_others();
    let bench = |place: usize, words: &str, code: i32, said: &str| {
        let line = format!("bench {words} --target {} --username {}", cluster.nodes[place].addresses.mqtt, USER.0);
        let (ended, text) = outcome(cli(&cluster, (place, USER), &line.split(' ').collect::<Vec<_>>()).output());
        assert!(ended == Some(code) && text.contains(said), "{line}: {ended:?} {text}");
    };
    let has_session = |id: &str| arrive(&cluster, 0, &persistent(Version::V311, id)).1;
    bench(0, "sessions subscribe --count 9", 0, "9 sessions");
    bench(1, "sessions queue --count 9 --inflight 2 --messages 120", 0, "1080 messages");
    bench(2, "sessions resume --count 9 --messages 110", 0, "990 messages");
    bench(0, "sessions resume --count 1", 1, "expected message number 0");
    bench(0, "sessions delete --count 9", 0, "9 sessions");
    assert!(!has_session("VIN0000009"));

    bench(1, "connect --persistent --count 1 --id-prefix kept", 0, "1 of 1 connected");
    assert!(has_session("kept0000001"));
    bench(2, "publish --persistent --qos 2 --clients 2 --rate 100 --duration 1s", 0, "persistent");
    assert!(!has_session("bench-s0"), "it leaves nothing behind");
}
