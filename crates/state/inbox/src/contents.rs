//! Enumerates the messages in a command and estimates the command's size.

use std::sync::Arc;

use rollcall_types::{InboxGroup, Message};

use crate::command::{
    Command, DirectMessage, InboxMaintenance, Operation, Progress, Publish, RepublishAction, Step, Subscription,
};
use crate::query::LogPosition;
use crate::recipients::Recipients;
use crate::spool::{Export, SpoolId, pinned::ReceiptAction};

/// Per-message overhead that counts against the limits, in addition to topic, payload and properties. In-memory session
/// queues use the same value.
const OVERHEAD_BYTES: usize = 64;
/// Upper bound on the encoded size of a number or a length.
const NUMBER_BYTES: usize = 10;
/// Upper bound on the encoded size of one struct's numbers, lengths and flags.
const FIXED_BYTES: usize = 48;

impl Command {
    /// Returns the command's messages. The ordinal of a [`LogPosition`] is an index into this list.
    #[must_use]
    pub fn messages(&self) -> Vec<&Arc<Message>> {
        let mut messages = Vec::new();
        self.steps.iter().for_each(|step| step.for_each_message(|message| messages.push(message)));
        messages
    }
}

impl LogPosition {
    /// Iterates over this position and the following positions in the same entry.
    pub(crate) fn onwards(self) -> impl Iterator<Item = LogPosition> {
        (self.ordinal..).map(move |ordinal| LogPosition { ordinal, ..self })
    }
}

impl Step {
    pub(crate) fn for_each_message<'a>(&'a self, mut visit: impl FnMut(&'a Arc<Message>)) {
        match self {
            Step::Batch(batch) => batch.operations.iter().for_each(|one| one.for_each_message(&mut visit)),
            Step::Maintenance(InboxMaintenance::Ingest(take)) => {
                take.messages.iter().for_each(|one| visit(&one.message))
            }
            Step::Maintenance(InboxMaintenance::Repeat(page)) => {
                [&page.notice].into_iter().chain(&page.messages).for_each(|one| visit(&one.message))
            }
            Step::Maintenance(InboxMaintenance::Restore(part)) => part.messages.iter().for_each(|(one, _)| visit(one)),
            Step::Maintenance(_) => {}
        }
    }
}

impl Operation {
    /// Returns the accept that an export contains, and any other operation as it is.
    #[must_use]
    pub fn without_exports(&self) -> &Operation {
        match self {
            Operation::Export(exports) => exports.accept.as_ref().unwrap_or(self),
            _ => self,
        }
    }

    /// Returns the groups that will copy the operation's message from this group's log.
    pub fn relay_targets(&self) -> impl Iterator<Item = InboxGroup> {
        let targets = match self.without_exports() {
            Operation::Accept { other_groups, .. } => other_groups.as_slice(),
            Operation::Republish(republish) => match &republish.action {
                RepublishAction::Publish { other_groups, .. } => other_groups.as_slice(),
                RepublishAction::Export(_) => &[],
            },
            _ => &[],
        };

        targets.iter().map(|(group, _)| *group)
    }

    pub(crate) fn for_each_message<'a>(&'a self, mut visit: impl FnMut(&'a Arc<Message>)) {
        match self.without_exports() {
            Operation::Republish(republish) => {
                if let RepublishAction::Publish { publish: Some(publish), .. } = &republish.action {
                    visit(&publish.message);
                }
            }
            Operation::Publish(publish) => visit(&publish.message),
            Operation::Accept { publish, .. } => publish.iter().for_each(|one| visit(&one.message)),
            Operation::Send(_, _, direct) => visit(&direct.message),
            Operation::CopyRetained { messages, .. } => messages.iter().for_each(visit),
            Operation::Import(_, import) => {
                import.messages.iter().flat_map(|(_, direct)| direct).for_each(|one| visit(&one.message));
            }
            Operation::Attach(_)
            | Operation::Detach { .. }
            | Operation::Subscribe(..)
            | Operation::Unsubscribe(..)
            | Operation::ChangeSuspensions(..)
            | Operation::Progress(_)
            | Operation::Export(_)
            | Operation::Receipt(_)
            | Operation::RequireReadChecks => {}
        }
    }

    /// Returns an upper bound on the operation's encoded size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let mut bytes = FIXED_BYTES;
        self.for_each_message(|message| {
            bytes += FIXED_BYTES + content_bytes(message) + NUMBER_BYTES * message.properties.user.len();
        });

        let beside_messages = match self {
            Operation::Attach(attach) => {
                attach.client_id.as_str().len() + attach.username.len() + attach.identity.len()
            }
            Operation::Detach { progress, .. } => progress_bytes(progress),
            Operation::Subscribe(_, subscriptions) => subscriptions.iter().map(subscription_bytes).sum(),
            Operation::Unsubscribe(_, filters) => filters.iter().map(|filter| NUMBER_BYTES + filter.len()).sum(),
            Operation::ChangeSuspensions(_, change) => {
                change.suspend.iter().chain(&change.resume).map(|filter| NUMBER_BYTES + filter.len()).sum()
            }
            Operation::Progress(lines) => lines.iter().map(progress_bytes).sum(),
            Operation::Publish(publish) => publish_bytes(publish),
            Operation::Accept { publish, other_groups, .. } => relayed_bytes(publish.as_ref(), other_groups),
            Operation::Republish(republish) => {
                let action = match &republish.action {
                    RepublishAction::Export(exports) => exports.iter().map(Export::bytes).sum(),
                    RepublishAction::Publish { publish, other_groups } => relayed_bytes(publish.as_ref(), other_groups),
                };
                FIXED_BYTES + republish.record.stream.len() + action
            }
            Operation::Send(client_id, _, direct) => client_id.as_str().len() + direct_bytes(direct),
            Operation::RequireReadChecks => 0,
            Operation::Receipt(change) => {
                let action: usize = match &change.action {
                    ReceiptAction::Store { exports, .. } => exports.iter().map(Export::bytes).sum(),
                    ReceiptAction::Release(packet_ids) => NUMBER_BYTES * packet_ids.len(),
                };
                change.client_id.as_str().len() + action
            }
            Operation::CopyRetained { filter, .. } => filter.len(),
            Operation::Import(_, import) => {
                let messages =
                    import.messages.iter().map(|(_, one)| FIXED_BYTES + one.as_ref().map_or(0, direct_bytes));
                messages.sum::<usize>() + NUMBER_BYTES * import.awaiting_pubrel.len()
            }
            Operation::Export(exports) => {
                let publisher = exports.publisher.as_ref().map_or(0, |(client_id, _)| client_id.as_str().len());
                let accept = exports.accept.as_ref().map_or(0, Operation::bytes);
                return FIXED_BYTES + publisher + accept + exports.exports.iter().map(Export::bytes).sum::<usize>();
            }
        };

        bytes + beside_messages
    }
}

impl Export {
    /// Returns an upper bound on the encoded size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let id_bytes = |id: &SpoolId| match id {
            SpoolId::Sink(name)
            | SpoolId::DeadLetters(name)
            | SpoolId::Retries(name)
            | SpoolId::RetryKeys(name)
            | SpoolId::Source(name)
            | SpoolId::SourceDeadLetters(name) => NUMBER_BYTES + name.len(),
            SpoolId::MessageHistory | SpoolId::ConnectionHistory => 1,
        };

        FIXED_BYTES + self.record.0.len() + self.spools.iter().chain(&self.dropped).map(id_bytes).sum::<usize>()
    }
}

/// Returns the number of bytes that a message counts toward the queue limits; never 0.
#[must_use]
pub fn counted_bytes(message: &Message) -> u32 {
    u32::try_from(content_bytes(message) + OVERHEAD_BYTES).unwrap_or(u32::MAX)
}

fn content_bytes(Message { topic, payload, properties, .. }: &Message) -> usize {
    let texts: usize = properties.content_type.iter().chain(&properties.response_topic).map(String::len).sum();
    let user: usize = properties.user.iter().map(|(name, value)| name.len() + value.len()).sum();
    topic.len() + payload.len() + texts + user + properties.correlation_data.as_ref().map_or(0, Vec::len)
}

pub(crate) fn subscription_bytes(subscription: &Subscription) -> usize {
    let after = subscription.retained.as_ref().and_then(|bookmark| bookmark.after.as_ref());
    FIXED_BYTES + subscription.filter.len() + after.map_or(0, String::len)
}

fn progress_bytes(line: &Progress) -> usize {
    NUMBER_BYTES * (4 + line.finished.len() + line.received.len() + line.released.len())
}

fn publish_bytes(publish: &Publish) -> usize {
    publish.publisher.as_ref().map_or(0, |(client_id, _)| client_id.as_str().len()) + recipients_bytes(&publish.to)
}

fn relayed_bytes(publish: Option<&Publish>, other_groups: &[(InboxGroup, Recipients)]) -> usize {
    publish.map_or(0, publish_bytes) + other_groups.iter().map(|(_, to)| recipients_bytes(to)).sum::<usize>()
}

pub(crate) fn recipients_bytes(to: &Recipients) -> usize {
    4 * NUMBER_BYTES
        + size_of_val(to.conditions.as_slice())
        + to.shared.iter().map(|filter| NUMBER_BYTES + filter.len()).sum::<usize>()
}

fn direct_bytes(direct: &DirectMessage) -> usize {
    NUMBER_BYTES * direct.subscription_ids.len() + direct.shared.as_deref().map_or(0, str::len)
}
