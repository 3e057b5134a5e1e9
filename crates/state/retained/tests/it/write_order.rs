//! A client's write to a topic is rejected after its will, or after a write of its later connection.

use crate::world::{NO_LIMITS, WIDE, apply, batch, message};
use rollcall_retained::{RetainedBatch, RetainedOperation, RetainedState, WritePosition, WriterKey};
use rollcall_types::{ClusterTime, Epoch, RetainedVersion};

fn publish(client_id: &str, epoch: u64, topic: &str, payload: &str) -> RetainedOperation {
    RetainedOperation::ordered(&message(topic, payload), client_id, WritePosition::of_publish(Epoch(epoch)))
}

#[test]
fn only_a_later_write_of_the_same_client_and_topic_outdates_a_write() {
    let own = |epoch, payload| publish("a", epoch, "t", payload);
    let will = |epoch| RetainedOperation::ordered(&message("t", "will"), "a", WritePosition::of_will(Epoch(epoch)));
    let repair = RetainedOperation::AdvanceWriter(WriterKey::new("a", "t"), WritePosition::of_will(Epoch(1)));
    let delayed =
        RetainedOperation::StoreDelayed(Box::new(message("t", "old")), RetainedVersion { generation: 1, position: 0 });
    for (operations, expected) in [
        (vec![own(1, "old"), own(1, "new")], Some("new")),
        (vec![own(2, "new"), own(1, "old"), own(1, ""), will(1)], Some("new")),
        (vec![own(2, "new"), own(2, ""), own(1, "old")], None),
        (vec![own(3, "new"), publish("b", 1, "t", "other"), own(2, "old")], Some("other")),
        (vec![publish("a", 2, "other", "new"), own(1, "old")], Some("old")),
        (vec![own(1, "old"), will(1), own(1, "old")], Some("will")),
        (vec![repair, own(1, "old")], None),
        (vec![will(1), own(2, "new")], Some("new")),
        (vec![RetainedOperation::NextGeneration, own(1, "new"), delayed], Some("new")),
    ] {
        let mut state = RetainedState::default();
        apply(&mut state, 0, NO_LIMITS, RetainedBatch { operations: operations.clone(), ..batch(1, 1, 1, &[]) });
        let stored = state.matching("t", None, ClusterTime(0), WIDE).messages.pop();
        assert_eq!(stored.map(|message| message.payload), expected.map(Vec::from), "{operations:?}");
    }
}
