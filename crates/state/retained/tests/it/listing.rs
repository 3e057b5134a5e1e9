//! The lists and counts that operators see.

use crate::world::{NO_LIMITS, WIDE, apply, batch, expiring, keeping, message, topics};
use rollcall_retained::{PageLimits, RetainedListing, RetainedOrigin, RetainedState, TopicSelection};
use rollcall_types::ClusterTime;

const NOW: ClusterTime = ClusterTime(0);
const ALL: TopicSelection<'static> = TopicSelection { filter: "#", prefix: "" };

fn merged(partitions: &[RetainedState; 3], selection: TopicSelection<'_>, limits: PageLimits) -> Vec<String> {
    let mut found = Vec::new();
    let mut from = None;
    loop {
        let mut page = RetainedListing::default();
        for partition in partitions {
            page.merge(partition.list(selection, from.as_ref(), NOW, limits), 3, 8);
        }
        assert!(page.messages.len() <= 3);

        found.extend(page.messages.into_iter().map(|one| one.message.topic));
        if page.next.is_none() {
            return found;
        }

        assert!(page.next > from);
        from = page.next;
    }
}

#[test]
fn merged_pages_have_each_topic_once_and_in_order() {
    let spread = [["a", "a/2", "a/3/x", "c"], ["$x", "a!", "a/1", "b/1"], ["a/", "a/4", "ab", "b/1/x"]];
    let partitions = spread.map(|topics| keeping(&topics));
    let whole = keeping(spread.as_flattened());
    for (filter, prefix) in [("#", ""), ("#", "a"), ("#", "a/"), ("+/+", ""), ("+/+/x", "b"), ("c", ""), ("#", "a\0")] {
        let mut expected = topics(&whole, filter, 0);
        expected.retain(|topic| topic.starts_with(prefix));

        let selection = TopicSelection { filter, prefix };
        for limits in [WIDE, PageLimits { messages: 1, ..WIDE }, PageLimits { keys_scanned: 1, ..WIDE }] {
            assert_eq!(merged(&partitions, selection, limits), expected, "{selection:?} {limits:?}");
        }

        let counted = whole.list(selection, None, NOW, PageLimits { messages: 0, ..WIDE });
        assert_eq!((counted.count, counted.messages.len()), (expected.len() as u64, 0));
    }
}

#[test]
fn a_prefix_with_a_dollar_lets_a_wildcard_match_it() {
    let partitions = [["$aws/1", "a"], ["$b", "!"], ["$aws/2", "%"]].map(|topics| keeping(&topics));

    assert_eq!(merged(&partitions, TopicSelection { prefix: "$", ..ALL }, WIDE), ["$aws/1", "$aws/2", "$b"]);
    assert_eq!(merged(&partitions, ALL, WIDE), ["!", "%", "a"]);
}

#[test]
fn an_expired_message_is_not_counted() {
    let mut state = RetainedState::default();
    apply(&mut state, 0, NO_LIMITS, batch(1, 1, 1, &[expiring("a", 1), message("b", "b")]));
    assert_eq!(state.list(ALL, None, ClusterTime(1000), PageLimits { messages: 0, ..WIDE }).count, 1);
}

#[test]
fn the_origin_is_listed_and_restored_but_neither_delivered_nor_charged() {
    let mut state = RetainedState::default();
    let mut stored = batch(1, 1, 1, &[message("t", "t")]);
    stored.operations[0].set_origin(7, &"é ".repeat(200));
    apply(&mut state, 0, NO_LIMITS, stored);
    assert_eq!(state.matching("t", None, NOW, WIDE).messages, [message("t", "t")]);
    assert_eq!(state.bytes(), keeping(&["t"]).bytes());

    let restored_origin = |messages| {
        let mut restored = RetainedState::default();
        restored.restore(NOW, messages);
        restored.list(ALL, None, NOW, WIDE).messages.remove(0).origin
    };

    let messages: Vec<_> = state.into_restored(0).collect();
    assert_eq!(restored_origin(messages), Some(RetainedOrigin { at_ms: 7, client_id: "é ".repeat(128) }));
}
