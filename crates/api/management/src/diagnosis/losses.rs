//! Turns a client's entries in the nodes' ledgers of losses into findings.

use rollcall_api_model::Finding;
use rollcall_contracts::{ClientLoss, LossReason};
use std::{cmp::Reverse, collections::BTreeMap};

/// Returns one finding for each reason, newest first.
pub(super) fn lost_messages(losses: &[ClientLoss]) -> Vec<Finding> {
    let mut sums = BTreeMap::<&str, (u64, u64)>::new();
    for loss in losses {
        let (count, at_ms) = sums.entry(&loss.reason).or_default();
        *count = count.saturating_add(loss.count);
        *at_ms = loss.at_ms.max(*at_ms);
    }

    let finding = |(name, (count, at_ms))| {
        let message = match LossReason::ALL.into_iter().find(|reason| reason.name() == name) {
            Some(reason) => format!("{}.", reason.describe(count)),
            None => format!("Lost messages ({name}): {count}."),
        };
        Finding { cause: "messages_lost".to_owned(), message, at: Some(at_ms) }
    };

    let mut findings: Vec<_> = sums.into_iter().map(finding).collect();
    findings.sort_by_key(|finding| Reverse(finding.at));
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_all_nodes_add_up_even_for_a_reason_of_a_newer_release() {
        let loss = |reason: &str, count, at_ms| ClientLoss { reason: reason.to_owned(), count, at_ms };
        let found = lost_messages(&[loss("queue_full", 2, 9), loss("new", 1, 7), loss("queue_full", 3, 5)]);
        assert!(found[0].message.starts_with("5 messages were lost (queue_full)") && found[0].at == Some(9));
        assert_eq!(found[1].message, "Lost messages (new): 1.");
    }
}
