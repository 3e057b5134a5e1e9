//! Finds a client that keeps disconnecting, or that is connected but acknowledges nothing.

use rollcall_api_model::Finding;
use rollcall_contracts::{ClientActivity, ConnectionEnd};
use rollcall_types::DisconnectReason;

const FLAPPING_WINDOW_MINUTES: u64 = 10;
const ABNORMAL_DISCONNECTS_MIN: usize = 5;
/// Higher, because a device that sleeps between reports disconnects on purpose.
const DISCONNECTS_MIN: usize = 15;
/// The cluster causes the first two, and takeovers have a finding of their own.
const NOT_FLAPPING: [DisconnectReason; 3] =
    [DisconnectReason::NodeLost, DisconnectReason::ServerShutdown, DisconnectReason::Takeovered];
const UNACKNOWLEDGED_MS_MIN: u64 = 10_000;

pub(super) fn flapping(activity: &ClientActivity, now_ms: u64) -> Option<Finding> {
    let since_ms = now_ms.saturating_sub(FLAPPING_WINDOW_MINUTES * 60_000);
    let ends: Vec<&ConnectionEnd> = activity
        .connections
        .iter()
        .filter_map(|(_, connection)| connection.end.as_ref())
        .filter(|end| end.at_ms >= since_ms && NOT_FLAPPING.iter().all(|reason| end.reason != reason.name()))
        .collect();

    let count = |reason: &str| ends.iter().filter(|end| end.reason == reason).count();
    if ends.len() < DISCONNECTS_MIN && ends.len() - count(DisconnectReason::Normal.name()) < ABNORMAL_DISCONNECTS_MIN {
        return None;
    }

    let reason = ends.iter().map(|end| end.reason.as_str()).max_by_key(|reason| count(reason))?;
    let advice = match reason {
        "connection_lost" => "Check its network and power supply, and the idle timeout of any load balancer.",
        "keepalive_timeout" => "Check its network, and that it sends a packet within each keep-alive interval.",
        "discarded" => "Two devices probably share the client id; give each its own.",
        "normal" => "It sends DISCONNECT itself; check whether it opens a connection for each message.",
        _ => "The broker closes the connection; check the client's denials and the audit log.",
    };

    let message = format!(
        "The client is flapping: it disconnected at least {} times in the last {FLAPPING_WINDOW_MINUTES} minutes, most \
         often with the reason {reason}. {advice}",
        ends.len()
    );

    Some(Finding { cause: "flapping".to_owned(), message, at: ends.iter().map(|end| end.at_ms).max() })
}

pub(super) fn not_acknowledging(activity: &ClientActivity) -> Option<Finding> {
    let (_, open) = activity.connections.first().filter(|_| activity.unacknowledged_ms >= UNACKNOWLEDGED_MS_MIN)?;
    let message = format!(
        "The client is connected, but has acknowledged no message for {} s. Messages in flight: {}. Its message handler \
         may be blocked, or its network may have failed.",
        activity.unacknowledged_ms / 1000,
        open.in_flight
    );

    Some(Finding { cause: "not_acknowledging".to_owned(), message, at: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_contracts::ConnectionRecord;

    const NOW_MS: u64 = 1_000_000;

    #[test]
    fn only_frequent_recent_disconnects_that_the_cluster_did_not_cause_are_flapping() {
        for (reason, times, at_ms, is_flapping) in [
            ("connection_lost", 5, NOW_MS, true),
            ("connection_lost", 4, NOW_MS, false),
            ("connection_lost", 20, 1, false),
            ("discarded", 5, NOW_MS, true),
            ("normal", 14, NOW_MS, false),
            ("normal", 15, NOW_MS, true),
            ("server_shutdown", 20, NOW_MS, false),
        ] {
            let end = Some(ConnectionEnd { at_ms, reason: reason.into() });
            let connections = vec![(None, ConnectionRecord { end, ..ConnectionRecord::default() }); times];
            let found = flapping(&ClientActivity { connections, ..ClientActivity::default() }, NOW_MS);
            assert_eq!(found.is_some(), is_flapping, "{times} times {reason}");
            assert!(found.is_none_or(|finding| finding.message.contains(reason)));
        }
    }

    #[test]
    fn in_flight_messages_are_a_problem_only_after_a_time_without_acknowledgements() {
        let after = |unacknowledged_ms| {
            let connections = vec![(None, ConnectionRecord { in_flight: 16, ..ConnectionRecord::default() })];
            not_acknowledging(&ClientActivity { connections, unacknowledged_ms, ..ClientActivity::default() })
        };
        assert!(after(9_999).is_none());
        assert!(after(40_000).unwrap().message.contains("for 40 s. Messages in flight: 16."));
    }
}
