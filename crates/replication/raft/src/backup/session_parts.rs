//! Encodes an inbox group's sessions as the numbered parts of a backup. The sessions come first, then each message with
//! its recipients, so that a message is stored only once, both in the file and in the restored group.

use crate::{
    config::RESTORE_PART_BYTES,
    payload::{self, PayloadError, SESSIONS_BACKUP_VERSION},
};
use rollcall_inbox::{
    InboxQueryResponse, InboxReadRequest, InboxState, Item, LogPosition, Query, Reader, Restore, RestoredDelivery,
    RestoredSession, SessionView, SourceState, SpoolId, Subscription, mark_suspended,
};
use rollcall_types::{ClientId, Message, SESSION_NEVER_EXPIRES_S, WallTime};
use serde::Serialize;
use std::{collections::VecDeque, sync::Arc};

/// The number of sessions, or of queued messages of one inbox, that one read of the state returns.
const PAGE_SIZE: u32 = 1024;

/// A message that is queued in one inbox.
struct QueuedMessage {
    /// Counts the earlier points in this inbox at which a message has a lower log position than the one before it,
    /// which can happen after an import. Sorting by this count and then by position preserves the inbox's order.
    rewinds: u32,
    position: LogPosition,
    expires_in_s: Option<u32>,
    recipient: Arc<RestoredDelivery>,
}

/// The sessions and messages of one inbox group that remain to be written to the backup. Holds no message payloads.
pub(crate) struct SessionParts {
    /// The wall-clock time from which the remaining expiry intervals are measured.
    taken_at: WallTime,
    next_part_number: u64,
    sessions: VecDeque<RestoredSession>,
    /// The messages still to be written, sorted in a way that preserves the message order of every inbox.
    queued: VecDeque<QueuedMessage>,
    /// Each part ends with at most one of these.
    sources: Vec<(Arc<str>, SourceState)>,
}

impl SessionParts {
    /// Collects the sessions and queued messages of `state`. `at` is the wall-clock time of its last log entry.
    pub(crate) fn from_state(state: &InboxState, taken_at: WallTime) -> Self {
        let mut parts = SessionParts {
            taken_at,
            next_part_number: 0,
            sessions: VecDeque::new(),
            queued: VecDeque::new(),
            sources: Vec::new(),
        };

        for id in state.spools().all().keys() {
            if let SpoolId::Source(name) = id
                && let Some(source) = state.spools().source_state(name)
            {
                parts.sources.push((name.clone(), source.clone()));
            }
        }

        let mut after = None;
        while let InboxQueryResponse::Sessions(sessions) =
            state.execute_query(&Query::Sessions(after, PAGE_SIZE), state.time())
            && let Some(last) = sessions.last()
        {
            after = Some(last.client_id.clone());
            sessions.into_iter().for_each(|session| parts.add_session(state, session));
        }

        // Parked messages are written as if queued for a client id that has no session. A restore parks the
        // shared-subscription messages of such a client, so they end up parked again.
        let mut names = (0_u64..).filter_map(|number| ClientId::new(&format!("parked-{number}")).ok());
        if let Some(absent) = names.find(|name| state.epoch_of(name).is_none()) {
            for backlog in state.shared_backlogs().into_iter().filter(|backlog| backlog.has_parked) {
                parts.add_messages(state, Reader::Parked(backlog.filter), &absent);
            }
        }

        parts.queued.make_contiguous().sort_by_key(|queued| (queued.rewinds, queued.position));
        parts
    }

    fn add_session(&mut self, state: &InboxState, session: SessionView) {
        let SessionView { client_id, username, identity, epoch, node, expiry_s, mut subscriptions, .. } = session;
        mark_suspended(&mut subscriptions, &state.suspended_filters(&client_id));
        self.add_messages(state, Reader::Client(client_id.clone()), &client_id);

        for filter in state.keeping_filters(&client_id) {
            let keeping =
                subscriptions.iter_mut().filter(|one| rollcall_types::Subscription::from(&**one).filter == **filter);
            keeping.for_each(Subscription::mark_keeping);
            self.add_messages(state, Reader::Kept(client_id.clone(), filter.clone()), &client_id);
        }

        // A connected client is treated as if it had disconnected now.
        let expires_in_ms = session.expires_in_ms.unwrap_or(u64::from(expiry_s) * 1000);
        self.sessions.push_back(RestoredSession {
            client_id,
            username,
            identity,
            epoch,
            node,
            expiry_s,
            expires_in_ms,
            subscriptions,
        });
    }

    fn add_messages(&mut self, state: &InboxState, reader: Reader, client_id: &ClientId) {
        let kept_mark = matches!(reader, Reader::Kept(..)).then(|| Arc::from(RestoredDelivery::KEPT));
        let mut ask = InboxReadRequest { reader, from: 0, max_messages: PAGE_SIZE, max_bytes: u32::MAX };
        let mut more = true;
        while more && let Some(page) = state.read(&ask, state.time()) {
            ask.from = page.next;
            more = page.has_more;

            for Item { message, qos, retain, subscription_ids, shared, expires_in_ms, .. } in page.items {
                // A queued item without a message is a QoS 2 delivery that only needs a PUBREL: the client already has
                // the message.
                let Some(position) = message else { continue };

                let shared = shared.or_else(|| kept_mark.clone());
                let recipient =
                    RestoredDelivery { client_id: client_id.clone(), qos, retain, subscription_ids, shared };
                let before = self.queued.back().filter(|before| before.recipient.client_id == *client_id);
                let rewinds = before.map_or(0, |before| before.rewinds + u32::from(position < before.position));

                let recipient = before
                    .filter(|before| *before.recipient == recipient)
                    .map_or_else(|| Arc::new(recipient), |before| Arc::clone(&before.recipient));
                self.queued.push_back(QueuedMessage {
                    rewinds,
                    position,
                    expires_in_s: expires_in_ms.map(ceil_seconds),
                    recipient,
                });
            }
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.sessions.is_empty() && self.queued.is_empty() && self.sources.is_empty()
    }

    /// Returns the log positions of the remaining messages in write order. A position appears once per inbox that holds
    /// it.
    pub(crate) fn remaining_positions(&self) -> impl Iterator<Item = LogPosition> {
        self.queued.iter().map(|queued| queued.position)
    }

    /// Encodes the next part of the backup. The part ends before the first message that has not been loaded from the
    /// log yet, and skips messages that no inbox needs any more.
    pub(crate) fn next_part(
        &mut self,
        message_at: impl Fn(LogPosition) -> MessageLookup,
    ) -> Result<Vec<u8>, PayloadError> {
        let mut part = Restore { number: self.next_part_number, sessions: Vec::new(), messages: Vec::new() };
        let mut bytes = 0;
        let mut last = None;
        while bytes < RESTORE_PART_BYTES
            && let Some(session) = self.sessions.pop_front()
        {
            bytes += encoded_size(&session)?;
            part.sessions.push(session);
        }

        // Recipient lists are counted separately from the part's size limit. Otherwise a large message would fill the
        // part and be written again for each recipient.
        let mut bytes_of_recipients = 0;
        while bytes_of_recipients < RESTORE_PART_BYTES
            && let Some(queued) = self.queued.front()
        {
            match message_at(queued.position) {
                MessageLookup::NotLoaded => break,
                MessageLookup::NoLongerNeeded => {}
                MessageLookup::Loaded(mut message) => {
                    if last.replace(queued.position) != Some(queued.position) {
                        if bytes >= RESTORE_PART_BYTES {
                            break;
                        }

                        if message.properties.expiry_s != queued.expires_in_s {
                            Arc::make_mut(&mut message).properties.expiry_s = queued.expires_in_s;
                        }

                        bytes += encoded_size(&message)?;
                        part.messages.push((message, Vec::new()));
                    }

                    bytes_of_recipients += encoded_size(&*queued.recipient)?;
                    if let Some((_, recipients)) = part.messages.last_mut() {
                        recipients.push(RestoredDelivery::clone(&queued.recipient));
                    }
                }
            }

            self.queued.pop_front();
        }

        self.next_part_number += 1;

        payload::encode_with_tail_as(SESSIONS_BACKUP_VERSION, &(self.taken_at, part), self.sources.pop().as_ref())
    }
}

/// The result of looking up a message among the log entries loaded so far.
pub(crate) enum MessageLookup {
    Loaded(Arc<Message>),
    NotLoaded,
    /// The message stopped being needed by any session after the backup read the group's state.
    NoLongerNeeded,
}

/// Decodes a sessions part of a backup and drops the sessions and messages that have expired by the wall-clock time
/// `now`. Also returns the numbers of those sessions and messages.
pub fn decode_sessions_part(bytes: &[u8], now: WallTime) -> Result<(Restore, [usize; 2]), String> {
    let (at, mut part): (WallTime, Restore) =
        payload::decode_up_to(SESSIONS_BACKUP_VERSION, bytes).map_err(|error| error.to_string())?;

    // Two clusters share no other clock.
    let passed_ms = now.unix_ms().saturating_sub(at.unix_ms());
    for session in part.sessions.iter_mut().filter(|session| session.expiry_s != SESSION_NEVER_EXPIRES_S) {
        session.expires_in_ms = session.expires_in_ms.saturating_sub(passed_ms);
    }

    for (message, _) in &mut part.messages {
        if let Some(expiry_s) = &mut Arc::make_mut(message).properties.expiry_s {
            *expiry_s = ceil_seconds((u64::from(*expiry_s) * 1000).saturating_sub(passed_ms));
        }
    }

    let sessions = part.sessions.extract_if(.., |session| session.expires_in_ms == 0).count();
    let messages = part.messages.extract_if(.., |(message, _)| message.properties.expiry_s == Some(0)).count();
    Ok((part, [sessions, messages]))
}

/// Returns the name and the state of the source that a sessions part ends with, if any.
pub fn decode_source_state(bytes: &[u8]) -> Result<Option<(Arc<str>, SourceState)>, String> {
    let (_, body) = payload::split_version(bytes, SESSIONS_BACKUP_VERSION).map_err(|error| error.to_string())?;
    let decoded = payload::decode_body_with_tail::<(WallTime, Restore), (Arc<str>, SourceState)>(body);
    decoded.map(|(_, source)| source).map_err(|error| error.to_string())
}

fn ceil_seconds(ms: u64) -> u32 {
    u32::try_from(ms.div_ceil(1000)).unwrap_or(u32::MAX)
}

fn encoded_size(item: &impl Serialize) -> Result<usize, PayloadError> {
    payload::encode(item).map(|bytes| bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_inbox::{Command, InboxLimits, InboxMaintenance, SourceSession, SpoolChange, Step, Subscription};
    use rollcall_test_stored_bytes::stored_in;
    use rollcall_types::{ClientId, Epoch, LogIndex, MessageProperties, NodeId, QoS, QueuePolicy};
    use std::num::NonZeroU32;

    const AT: WallTime = WallTime::from_unix_ms(1_000_000);

    fn session(id: &str, expiry_s: u32) -> RestoredSession {
        let subscription = Subscription {
            filter: "t".into(),
            qos: QoS::ExactlyOnce,
            no_local: true,
            retain_as_published: false,
            subscription_id: NonZeroU32::new(7),
            retained: None,
        };

        RestoredSession {
            client_id: ClientId::new(id).unwrap(),
            username: "ada".into(),
            identity: vec![1, 2],
            epoch: Epoch(5),
            node: NodeId(2),
            expiry_s,
            expires_in_ms: u64::from(expiry_s) * 1000,
            subscriptions: vec![subscription],
        }
    }

    fn queued(bytes: usize, expiry_s: Option<u32>, to: &[&str]) -> (Arc<Message>, Vec<RestoredDelivery>) {
        let qos = QoS::ExactlyOnce;
        let properties = MessageProperties { expiry_s, ..MessageProperties::default() };
        let delivery = |id: &&str| RestoredDelivery {
            client_id: ClientId::new(id).unwrap(),
            qos,
            retain: true,
            subscription_ids: NonZeroU32::new(7).into_iter().collect(),
            shared: None,
        };

        (
            Arc::new(Message { topic: "t".into(), payload: vec![9; bytes], qos, retain: false, properties }),
            to.iter().map(delivery).collect(),
        )
    }

    /// The parts of a group that holds this.
    fn backed_up(held: &Restore) -> Vec<Vec<u8>> {
        let mut state = InboxState::new(InboxLimits { messages: 10, bytes: 1 << 30, group_bytes: 1 << 30 });
        let restore = InboxMaintenance::Restore(Box::new(held.clone()));
        let steps = [InboxMaintenance::SetPolicy(QueuePolicy::DropNewest), restore].map(Step::Maintenance).into();
        state.apply(LogIndex(1), &Command { now: rollcall_types::ClusterTime(50), steps });

        let mut parts = SessionParts::from_state(&state, AT);
        let message_at =
            |place: LogPosition| MessageLookup::Loaded(Arc::clone(&held.messages[place.ordinal as usize].0));
        std::iter::from_fn(|| (!parts.is_done()).then(|| parts.next_part(message_at).unwrap())).collect()
    }

    fn two_sessions() -> Restore {
        let messages = vec![queued(1, Some(10), &["b"]), queued(2, Some(30), &["a", "b"]), queued(3, None, &["a"])];
        Restore { number: 0, sessions: vec![session("a", 60), session("b", 10)], messages }
    }

    #[test]
    fn session_backup_encoding_is_stable() {
        let written = backed_up(&two_sessions());
        let stored = stored_in(6, "backup-sessions", &[("a part", written[0].clone())]);

        // Earlier releases wrote the same bytes after a lower version.
        assert_eq!((written.len(), &stored[0][1..]), (1, &written[0][1..]));
        for part in [&stored[0], &written[0]] {
            assert_eq!(decode_sessions_part(part, AT), Ok((two_sessions(), [0, 0])));
        }
    }

    #[test]
    fn a_suspension_survives_restore_and_backup() {
        let mut held = two_sessions();
        held.sessions[0].subscriptions[0].mark_suspended();
        let written = backed_up(&held);
        assert_eq!(stored_in(8, "backup-suspensions", &[("a part", written[0].clone())]), written);
        assert_eq!(decode_sessions_part(&written[0], AT), Ok((held, [0, 0])));
    }

    #[test]
    fn a_group_without_sessions_backs_up_the_state_of_its_source() {
        let session =
            SourceSession { endpoint: "h:1".into(), client_id: "c".into(), substitute_id: Some("c-in".into()) };
        let source = SourceState { has_started: true, filters: vec!["t/#".into()], session: Some(session) };
        let mut state = InboxState::new(InboxLimits { messages: 10, bytes: 1 << 30, group_bytes: 1 << 30 });
        let store = InboxMaintenance::Spool(Box::new(SpoolChange::SourceState("in".into(), source.clone())));
        let steps = [InboxMaintenance::SetPolicy(QueuePolicy::DropNewest), store].map(Step::Maintenance).into();
        state.apply(LogIndex(1), &Command { now: rollcall_types::ClusterTime(50), steps });

        let mut parts = SessionParts::from_state(&state, AT);
        assert!(!parts.is_done());

        let written = parts.next_part(|_| MessageLookup::NotLoaded).unwrap();
        assert!(parts.is_done() && decode_sessions_part(&written, AT).is_ok());
        assert_eq!(decode_source_state(&written), Ok(Some((Arc::from("in"), source.clone()))));
        assert_eq!(decode_source_state(&backed_up(&two_sessions())[0]), Ok(None));

        let stored = stored_in(8, "backup-source", &[("a part", written.clone())]);
        assert_eq!(stored[0][1..], written[1..]);
        assert_eq!(decode_source_state(&stored[0]), Ok(Some((Arc::from("in"), source))));
    }

    #[test]
    fn the_time_until_the_restore_counts_against_expiries() {
        let part = decode_sessions_part(&backed_up(&two_sessions())[0], WallTime::from_unix_ms(AT.unix_ms() + 10_000))
            .unwrap()
            .0;
        assert_eq!(part.sessions, [RestoredSession { expires_in_ms: 50_000, ..session("a", 60) }]);
        assert_eq!(part.messages, [queued(2, Some(20), &["a", "b"]), queued(3, None, &["a"])]);
    }

    #[test]
    fn a_shared_message_whose_session_is_gone_survives_restore_and_backup() {
        let mut held = Restore { messages: vec![queued(1, None, &["expired"])], ..two_sessions() };
        held.messages[0].1[0].shared = Some("$share/g/t".into());
        for _ in 0..2 {
            held = decode_sessions_part(&backed_up(&held)[0], AT).unwrap().0;
            let [(_, to)] = &held.messages[..] else { panic!("{held:?}") };
            assert_eq!(to[0].shared.as_deref(), Some("$share/g/t"));
        }
    }

    #[test]
    fn a_message_that_fills_a_part_is_written_once_for_all_its_sessions() {
        let held = Restore { messages: vec![queued(RESTORE_PART_BYTES, None, &["a", "b"]); 3], ..two_sessions() };
        let parts = backed_up(&held).into_iter().map(|part| decode_sessions_part(&part, AT).unwrap().0);
        let counted: Vec<_> = parts.map(|part| (part.number, part.messages.len(), part.messages[0].1.len())).collect();
        assert_eq!(counted, [(0, 1, 2), (1, 1, 2), (2, 1, 2)]);
    }
}
