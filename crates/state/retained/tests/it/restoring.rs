//! What a partition takes over from another cluster's.

use crate::world::{NO_LIMITS, apply, batch, expiring, message, topics};
use rollcall_retained::{RestoredMessage, RetainedLimits, RetainedState};
use rollcall_types::ClusterTime;

#[test]
fn restored_messages_keep_their_remaining_expiry() {
    let mut old = RetainedState::default();
    let kept = [message("a/b", "x"), expiring("short", 10), expiring("long", 100)];
    apply(&mut old, 1_000, NO_LIMITS, batch(3, 2, 7, &kept));
    let bytes = old.bytes();
    let messages: Vec<RestoredMessage> = old.into_restored(0).collect();
    let sent: Vec<RestoredMessage> = postcard::from_bytes(&postcard::to_vec(&messages).unwrap()).unwrap();
    assert_eq!(sent, messages);

    let mut new = RetainedState::default();
    new.restore(ClusterTime(20_000), sent.clone());
    assert_eq!(topics(&new, "#", 20_000), ["a/b", "long"]);
    assert_eq!(new.next_expiry(), Some(ClusterTime(101_000)));
    assert_eq!(topics(&new, "#", 101_000), ["a/b"]);

    // The same once more, in time for all of it, counts once.
    new.restore(ClusterTime(2_000), sent.clone());
    new.restore(ClusterTime(2_000), sent);
    assert_eq!((new.len(), new.bytes()), (3, bytes));

    // One has expired by then; limits count for what is new.
    let limits = RetainedLimits { messages: 2, bytes: 0 };
    let outcomes = apply(&mut new, 20_000, limits, batch(1, 1, 1, &[message("a/b", "y"), message("new", "z")]));
    assert!(
        matches!(
            outcomes[..],
            [rollcall_retained::RetainedOutcome::Stored, rollcall_retained::RetainedOutcome::Refused(_)]
        ),
        "{outcomes:?}"
    );
}
