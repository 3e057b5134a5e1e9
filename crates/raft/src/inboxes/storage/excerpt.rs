//! The needed messages of one log entry: as they are cached, and as they are stored in place of the entry.

use crate::payload::{self, INBOX_FORMAT_VERSION, PayloadError, SECTIONS_FORMAT_VERSION};
use bytes::Bytes;
use rollcall_inbox::Command;
use rollcall_storage::{EntryPayload, Kept};
use rollcall_types::Message;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Memory that a message takes beside its texts: itself, its slot, and what its allocations cost.
const MESSAGE_OVERHEAD_BYTES: usize = size_of::<Message>() + 80;

/// Messages with their ordinals, ascending.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Excerpt(pub(super) Vec<(u32, Arc<Message>)>);

impl Excerpt {
    /// The messages of a command that have these ordinals.
    pub(super) fn of(command: &Command, ordinals: &[u32]) -> Excerpt {
        let messages = command.messages();
        Excerpt(ordinals.iter().filter_map(|&at| Some((at, Arc::clone(messages.get(at as usize)?)))).collect())
    }

    /// The same, of what the log has kept.
    pub(super) fn decode(kept: &Kept, ordinals: &[u32]) -> Result<Excerpt, PayloadError> {
        match kept {
            Kept::Excerpt(bytes) => {
                let mut excerpt: Excerpt = payload::decode_up_to(INBOX_FORMAT_VERSION, bytes)?;
                excerpt.0.retain(|(ordinal, _)| ordinals.binary_search(ordinal).is_ok());
                Ok(excerpt)
            }
            Kept::Entry(entry) => match &entry.payload {
                EntryPayload::Normal(bytes) => {
                    Ok(Excerpt::of(&payload::decode_up_to(SECTIONS_FORMAT_VERSION, bytes.as_ref())?, ordinals))
                }
                EntryPayload::Blank | EntryPayload::Membership(_) => Err(PayloadError::Empty),
            },
        }
    }

    pub(super) fn encode(&self) -> Result<Bytes, PayloadError> {
        payload::encode_as(INBOX_FORMAT_VERSION, self).map(Bytes::from)
    }

    pub(crate) fn get(&self, ordinal: u32) -> Option<Arc<Message>> {
        let at = self.0.binary_search_by_key(&ordinal, |(ordinal, _)| *ordinal).ok()?;
        self.0.get(at).map(|(_, message)| Arc::clone(message))
    }

    /// About the memory that it takes.
    pub(super) fn memory_bytes(&self) -> usize {
        let bytes = |Message { topic, payload, properties, .. }: &Message| {
            let texts = [&properties.content_type, &properties.response_topic].into_iter().flatten().map(String::len);
            let user = properties.user.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
            let correlation = properties.correlation_data.as_ref().map_or(0, Vec::len);
            MESSAGE_OVERHEAD_BYTES + topic.len() + payload.len() + correlation + texts.chain(user).sum::<usize>()
        };
        MESSAGE_OVERHEAD_BYTES + self.0.iter().map(|(_, message)| bytes(message)).sum::<usize>()
    }
}
