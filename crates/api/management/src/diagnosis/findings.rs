//! Derives what is wrong with a client from its denials, connections and session.

use super::{
    connections::{flapping, not_acknowledging},
    losses::lost_messages,
};
use rollcall_api_model::Finding;
use rollcall_contracts::{
    ClientActivity, ConnectionRecord, KnownClient, PersistentSession, RefusalRecord, RefusedAction, SubscriptionState,
    filter_advice,
};
use rollcall_types::DisconnectReason;
use std::{cmp::Reverse, collections::BTreeSet};

/// The undelivered messages of older connections say little about the client's current state.
const INSPECTED_CONNECTIONS_MAX: usize = 2;
/// A device that changes networks also takes over its own connection, so fewer takeovers are normal.
const TAKEOVERS_MIN: usize = 3;
const TAKEOVER_WINDOW_MINUTES: u64 = 10;
const QUEUE_FULL: &str = "queue_full";

/// Applies all rules to what is known about one client.
pub(crate) fn diagnose<'a>(
    client: Option<&KnownClient>,
    refusals: impl Iterator<Item = &'a RefusalRecord>,
    activity: &ClientActivity,
    session: Option<&PersistentSession>,
    subscriptions: &[SubscriptionState],
    now_ms: u64,
) -> Vec<Finding> {
    let refusals = refusals.filter(|record| !is_superseded(record, subscriptions));
    let mut found = findings(refusals, activity, session, now_ms);

    if let Some(client) = client {
        add_disconnect(&mut found, client.facts.ended, client.facts.since.0);
    }

    add_unsupported_filter(&mut found, subscriptions);
    add_suspensions(&mut found, subscriptions);
    found.extend(lost_messages(&activity.losses));
    found
}

/// Returns the findings newest first. Those without a time describe the current state and come first.
fn findings<'a>(
    refusals: impl Iterator<Item = &'a RefusalRecord>,
    activity: &ClientActivity,
    session: Option<&PersistentSession>,
    now_ms: u64,
) -> Vec<Finding> {
    let connections = || activity.connections.iter().map(|(_, connection)| connection);
    let denied = refusals
        .filter(|record| !connections().any(|connection| is_resolved_by(record, connection)))
        .map(|RefusalRecord { refusal, detail }| (&detail.code, &refusal.why, refusal.at_ms))
        .map(event);

    let undelivered = connections()
        .take(INSPECTED_CONNECTIONS_MAX)
        .enumerate()
        // A later connection may have other subscriptions.
        .flat_map(|(age, connection)| {
            connection.undelivered.iter().filter(move |one| age == 0 || one.cause != "not_subscribed")
        })
        .map(|messages| event((&messages.cause, &messages.why, messages.at_ms)));

    let mut events: Vec<Finding> = denied.chain(undelivered).chain(takeovers(connections(), now_ms)).collect();
    events.extend(flapping(activity, now_ms));
    events.sort_by_key(|finding| Reverse(finding.at));

    let mut causes = BTreeSet::new();
    events.retain(|finding| causes.insert(finding.cause.clone()));
    not_acknowledging(activity).into_iter().chain(full_queue(activity, session)).chain(events).collect()
}

/// Adds why an offline client's last connection ended, unless that was normal or is recorded as a denial.
fn add_disconnect(findings: &mut Vec<Finding>, reason: Option<DisconnectReason>, at_ms: u64) {
    let Some(reason) = reason else { return };
    let cause = match reason {
        DisconnectReason::KeepaliveTimeout => "it sent no packet within 1.5 times its keep-alive",
        DisconnectReason::ConnectionLost => "its network connection ended without DISCONNECT",
        DisconnectReason::AuthenticationExpired => "its credentials expired",
        DisconnectReason::Kicked => "an operator kicked it, or disabled or deleted its device identity",
        DisconnectReason::QuotaExceeded => "it exceeded a quota or limit",
        DisconnectReason::NodeLost => "its node failed",
        DisconnectReason::ServerShutdown => "its node was drained or shut down",
        _ => return,
    };

    let message = format!("The client went offline because {cause}, and it has not reconnected.");
    let place = findings.partition_point(|finding| finding.at.is_none_or(|at| at > at_ms));
    findings.insert(place, Finding { cause: reason.name().to_owned(), message, at: Some(at_ms) });
}

/// Returns true if the record denied a subscription that the session has. Its current state is more accurate.
fn is_superseded(RefusalRecord { detail, .. }: &RefusalRecord, subscriptions: &[SubscriptionState]) -> bool {
    detail.code == "subscribe_denied"
        && subscriptions.iter().any(|one| detail.topic.as_ref() == Some(&one.subscription.filter))
}

/// Adds one finding for all suspended subscriptions.
fn add_suspensions(findings: &mut Vec<Finding>, subscriptions: &[SubscriptionState]) {
    let mut reasons = subscriptions.iter().filter_map(|one| one.suspension.as_ref());
    let Some(first) = reasons.next() else { return };
    let message = match reasons.count() + 1 {
        1 => format!("A subscription is suspended ({first}). It resumes when the policies allow it again."),
        count => format!(
            "{count} subscriptions are suspended (first: {first}). They resume when the policies allow them again."
        ),
    };
    findings.insert(0, Finding { cause: "subscription_suspended".to_owned(), message, at: None });
}

/// Adds a finding for the first subscription whose filter has a meaning only in other brokers.
fn add_unsupported_filter(findings: &mut Vec<Finding>, subscriptions: &[SubscriptionState]) {
    let mut filters = subscriptions.iter().map(|one| &one.subscription.filter);
    let Some((filter, advice)) = filters.find_map(|filter| Some((filter, filter_advice(filter)?))) else { return };
    let message = format!("The subscription to {filter:?} will probably stay empty: {advice}.");
    findings.insert(0, Finding { cause: "unsupported_filter".to_owned(), message, at: None });
}

fn event((cause, message, at_ms): (&String, &String, u64)) -> Finding {
    Finding { cause: cause.clone(), message: message.clone(), at: Some(at_ms) }
}

/// A later successful connect shows that the client's credentials and will are accepted now.
fn is_resolved_by(record: &RefusalRecord, connection: &ConnectionRecord) -> bool {
    matches!(record.detail.action, RefusedAction::Connect | RefusedAction::Will)
        && record.refusal.at_ms < connection.connected_at_ms
}

fn takeovers<'a>(connections: impl Iterator<Item = &'a ConnectionRecord>, now_ms: u64) -> Option<Finding> {
    let since_ms = now_ms.saturating_sub(TAKEOVER_WINDOW_MINUTES * 60_000);
    let times: Vec<u64> = connections
        .filter_map(|connection| connection.end.as_ref())
        .filter(|end| end.reason == DisconnectReason::Takeovered.name() && end.at_ms >= since_ms)
        .map(|end| end.at_ms)
        .collect();

    (times.len() >= TAKEOVERS_MIN).then(|| Finding {
        cause: "duplicate_client_id".to_owned(),
        message: format!(
            "{} connections in the last {TAKEOVER_WINDOW_MINUTES} minutes were taken over by a new connection with \
             this client id. Two devices probably share the id; give each its own.",
            times.len()
        ),
        at: times.iter().copied().max(),
    })
}

fn full_queue(activity: &ClientActivity, session: Option<&PersistentSession>) -> Option<Finding> {
    let stored = session.and_then(|session| full_session_queue(session, activity));
    let dropped = activity.connections.first().map_or(0, |(_, connection)| connection.dropped_messages);
    let in_memory = (dropped > 0).then(|| {
        format!(
            "The client read too slowly on its latest connection, and its queue reached \
             limits.client_queue_messages or limits.client_queue_bytes, which `rollcall limits set` raises. \
             Dropped messages: {dropped}."
        )
    });

    let (cause, message) = match stored {
        Some(stored @ (QUEUE_FULL, _)) => stored,
        stored => in_memory.map(|message| (QUEUE_FULL, message)).or(stored)?,
    };

    Some(Finding { cause: cause.to_owned(), message, at: None })
}

/// Returns the cause and the message.
fn full_session_queue(session: &PersistentSession, activity: &ClientActivity) -> Option<(&'static str, String)> {
    let PersistentSession { queued_messages, queued_bytes, dropped_messages, .. } = *session;
    let limits = [
        ("limits.client_queue_messages", u64::from(queued_messages), u64::from(activity.queue_messages_max)),
        ("limits.client_queue_bytes", queued_bytes, activity.queue_bytes_max),
    ];

    // A limit of 0 is off or unknown.
    let limits = || limits.iter().filter(|(.., max)| *max > 0);

    // A queue that drops messages may stay below its byte limit, because the next message does not fit.
    let is_full = |(_, used, max): &(&str, u64, u64)| used >= max || (dropped_messages > 0 && *used > max / 2);
    let (cause, state) = match limits().any(is_full) {
        true => (QUEUE_FULL, "is full"),
        false if dropped_messages > 0 => ("earlier_drops", "was full earlier, and has free space now"),
        false => return None,
    };

    let limits: Vec<String> = limits().map(|(name, _, max)| format!(" {name} is {max}.")).collect();
    Some((
        cause,
        format!(
            "The session's queue {state}. Queued messages: {queued_messages} ({queued_bytes} bytes). Dropped messages: \
         {dropped_messages}.{} Raise a limit with `rollcall limits set`, or in the user's `user-limits` if it has any.",
            limits.concat()
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_contracts::{ConnectionEnd, Refusal, RefusalDetail, UndeliveredMessages};
    use rollcall_types::{ClientId, QoS, Subscription};

    const NOW_MS: u64 = 1_000_000;

    fn refusal(action: RefusedAction, code: &str, at_ms: u64) -> RefusalRecord {
        let refusal = Refusal {
            at_ms,
            times: 1,
            address: String::new(),
            client_id: None,
            username: None,
            cause: "refused".into(),
            why: format!("{code} at {at_ms}"),
        };

        RefusalRecord { refusal, detail: RefusalDetail { action, code: code.into(), ..RefusalDetail::default() } }
    }

    fn closed(reason: &str, at_ms: u64) -> ConnectionRecord {
        let end = Some(ConnectionEnd { at_ms, reason: reason.into() });
        ConnectionRecord { connected_at_ms: at_ms - 1, end, ..ConnectionRecord::default() }
    }

    fn activity(connections: Vec<ConnectionRecord>) -> ClientActivity {
        let connections = connections.into_iter().map(|connection| (None, connection)).collect();
        ClientActivity { connections, queue_messages_max: 3, queue_bytes_max: 100, ..ClientActivity::default() }
    }

    fn session(queued_messages: u32, queued_bytes: u64, dropped_messages: u64) -> PersistentSession {
        PersistentSession {
            client_id: ClientId::new("c").unwrap(),
            username: "".into(),
            subscriptions: 1,
            queued_messages,
            queued_bytes,
            dropped_messages,
            expiry_s: 60,
            expires_in_ms: None,
        }
    }

    fn messages(refusals: &[RefusalRecord], of: &ClientActivity, session: Option<&PersistentSession>) -> Vec<String> {
        findings(refusals.iter(), of, session, NOW_MS).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn each_cause_appears_once_with_its_newest_message() {
        let refusals = [
            refusal(RefusedAction::Publish, "publish_denied", 30),
            refusal(RefusedAction::Packet, "packet_too_large", 20),
            refusal(RefusedAction::Publish, "publish_denied", 10),
        ];

        let undelivered = |cause: &str, at_ms| ConnectionRecord {
            undelivered: vec![UndeliveredMessages {
                cause: cause.into(),
                topic: "t".into(),
                why: format!("{cause} at {at_ms}"),
                times: 1,
                at_ms,
            }],
            ..closed("normal", at_ms)
        };

        let mut connections = vec![undelivered("no_subscriber", 25)];
        connections.resize(INSPECTED_CONNECTIONS_MAX, undelivered("no_subscriber", 5));
        connections.push(undelivered("over_quota", 2));
        assert_eq!(
            messages(&refusals, &activity(connections), None),
            ["publish_denied at 30", "no_subscriber at 25", "packet_too_large at 20"]
        );
    }

    #[test]
    fn a_connection_resolves_only_earlier_connect_and_will_denials() {
        let refusals = [
            refusal(RefusedAction::Connect, "blocked", 60),
            refusal(RefusedAction::Connect, "bad_credentials", 40),
            refusal(RefusedAction::Will, "will_denied", 30),
            refusal(RefusedAction::Packet, "packet_too_large", 20),
        ];

        let open = activity(vec![ConnectionRecord { connected_at_ms: 50, ..ConnectionRecord::default() }]);
        assert_eq!(messages(&refusals, &open, None), ["blocked at 60", "packet_too_large at 20"]);
        assert_eq!(messages(&refusals, &activity(vec![closed("normal", 51)]), None).len(), 2);
    }

    #[test]
    fn a_queue_is_reported_at_either_limit_and_after_drops() {
        let of = |session| messages(&[], &activity(Vec::new()), Some(&session));
        assert!(of(session(2, 99, 0)).is_empty());
        assert_eq!(
            of(session(3, 40, 2)),
            ["The session's queue is full. Queued messages: 3 (40 bytes). Dropped messages: 2. \
              limits.client_queue_messages is 3. limits.client_queue_bytes is 100. Raise a limit with \
              `rollcall limits set`, or in the user's `user-limits` if it has any."]
        );
        assert!(of(session(1, 100, 0))[0].contains("is full"));
        assert!(of(session(1, 90, 4))[0].contains("is full"));
        assert!(of(session(0, 0, 4))[0].contains("was full earlier"));
        assert!(messages(&[], &ClientActivity::default(), Some(&session(5, 5, 0))).is_empty(), "no limits");
    }

    #[test]
    fn an_abnormal_disconnect_is_a_finding_in_time_order() {
        let denied = [refusal(RefusedAction::Connect, "blocked", 60), refusal(RefusedAction::Publish, "denied", 20)];
        let mut found = findings(denied.iter(), &ClientActivity::default(), None, NOW_MS);
        for reason in [None, Some(DisconnectReason::Normal), Some(DisconnectReason::KeepaliveTimeout)] {
            add_disconnect(&mut found, reason, 40);
        }
        let causes: Vec<_> = found.iter().map(|finding| &finding.cause).collect();
        assert_eq!(causes, ["blocked", "keepalive_timeout", "denied"]);
    }

    #[test]
    fn only_the_newest_connection_reports_its_drops() {
        let slow = ConnectionRecord { dropped_messages: 9, ..closed("normal", 10) };
        assert!(messages(&[], &activity(vec![slow.clone()]), None)[0].ends_with("Dropped messages: 9."));
        assert!(messages(&[], &activity(vec![closed("normal", 20), slow]), None).is_empty());
    }

    #[test]
    fn several_recent_takeovers_suggest_a_shared_client_id() {
        let recent = [closed("takeovered", NOW_MS - 1), closed("takeovered", NOW_MS - 2)];
        let with = |third| findings([].iter(), &activity([&recent[..], &[third]].concat()), None, NOW_MS);
        assert!(with(closed("normal", NOW_MS - 3)).is_empty() && with(closed("takeovered", 1)).is_empty());
        let found = with(closed("takeovered", NOW_MS - 3));
        assert_eq!((found[0].cause.as_str(), found[0].at), ("duplicate_client_id", Some(NOW_MS - 1)));
    }

    #[test]
    fn a_queue_filter_is_reported_with_its_replacement() {
        let states = ["$share/queue/jobs", "$queue/jobs"].map(|filter| SubscriptionState {
            subscription: Subscription {
                filter: filter.to_owned(),
                qos: QoS::AtMostOnce,
                no_local: false,
                retain_as_published: false,
                subscription_id: None,
                condition: None,
            },
            suspension: None,
        });

        let mut found = Vec::new();
        add_unsupported_filter(&mut found, &states[..1]);
        assert!(found.is_empty());

        add_unsupported_filter(&mut found, &states);
        assert_eq!(found[0].cause, "unsupported_filter");
        assert!(found[0].message.contains("$queue/jobs") && found[0].message.contains("$share/GROUP/FILTER"));
    }
}
