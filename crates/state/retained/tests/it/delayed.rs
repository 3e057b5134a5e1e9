//! A delayed message is stored only if its topic has not changed since it was received.

use crate::world::{NO_LIMITS, WIDE, apply, batch, keeping, message};
use rollcall_retained::{RetainedBatch, RetainedOperation};
use rollcall_types::{ClusterTime, RetainedVersion};

fn live(topic: &str, payload: &str) -> RetainedOperation {
    RetainedOperation::from_message(&message(topic, payload))
}

fn delayed(payload: &str, generation: u64, position: u32) -> RetainedOperation {
    RetainedOperation::StoreDelayed(Box::new(message("t", payload)), RetainedVersion { generation, position })
}

#[test]
fn a_delayed_message_replaces_only_older_state() {
    let next = || RetainedOperation::NextGeneration;
    for (operations, expected) in [
        (vec![delayed("late", 1, 0)], "t"),
        (vec![next(), live("other", "new"), delayed("late", 1, 0)], "late"),
        (vec![next(), delayed("", 1, 0)], ""),
        (vec![next(), live("t", "new"), delayed("late", 1, 0), delayed("", 1, 1)], "new"),
        (vec![next(), live("t", ""), delayed("late", 1, 0)], ""),
        (vec![live("t", ""), next(), live("t", ""), delayed("late", 1, 0)], ""),
        (vec![next(), live("t", ""), next(), delayed("late", 2, 0)], "late"),
        (vec![next(), delayed("first", 1, 0), delayed("second", 1, 1), delayed("first", 1, 0)], "second"),
        (vec![next(), next(), delayed("", 2, 0), delayed("late", 1, 9)], ""),
        (
            vec![next(), next(), RetainedOperation::AdvanceGeneration(1), live("t", ""), next(), delayed("late", 2, 0)],
            "",
        ),
    ] {
        let mut state = keeping(&["t"]);
        apply(&mut state, 0, NO_LIMITS, RetainedBatch { operations: operations.clone(), ..batch(1, 1, 2, &[]) });
        let stored = state.matching("t", None, ClusterTime(0), WIDE).messages.pop();
        assert_eq!(stored.map(|message| message.payload).unwrap_or_default(), expected.as_bytes(), "{operations:?}");
    }
}
