//! An excerpt holds the messages of one log entry that are still needed. Messages are cached as whole excerpts, and an
//! excerpt can replace its entry on disk.

use crate::payload::{self, INBOX_FORMAT_VERSION, PayloadError};
use bytes::Bytes;
use rollcall_inbox::Command;
use rollcall_storage::{EntryOrExcerpt, EntryPayload};
use rollcall_types::{Message, formats};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The memory that a message uses beyond its strings and payload: the struct, its element in the excerpt's list, and
/// allocator overhead.
const MESSAGE_OVERHEAD_BYTES: usize = size_of::<Message>() + 80;

/// The needed messages of one log entry, each with its index within that entry, sorted by that index.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Excerpt(pub(super) Vec<(u32, Arc<Message>)>);

impl Excerpt {
    /// Extracts the messages with the given ordinals from a command.
    pub(crate) fn from_command(command: &Command, ordinals: &[u32]) -> Excerpt {
        let messages = command.messages();
        Excerpt(ordinals.iter().filter_map(|&at| Some((at, Arc::clone(messages.get(at as usize)?)))).collect())
    }

    /// Extracts the messages with the given ordinals from a stored log entry or excerpt.
    pub(crate) fn decode(kept: &EntryOrExcerpt, ordinals: &[u32]) -> Result<Excerpt, PayloadError> {
        match kept {
            EntryOrExcerpt::Excerpt(bytes) => {
                let mut excerpt: Excerpt = payload::decode_up_to(formats::INBOXES, bytes)?;
                excerpt.0.retain(|(ordinal, _)| ordinals.binary_search(ordinal).is_ok());
                Ok(excerpt)
            }
            EntryOrExcerpt::Entry(entry) => match &entry.payload {
                EntryPayload::Normal(bytes) => {
                    Ok(Excerpt::from_command(&payload::decode_up_to(INBOX_FORMAT_VERSION, bytes.as_ref())?, ordinals))
                }
                EntryPayload::Blank | EntryPayload::Membership(_) => Err(PayloadError::Empty),
            },
        }
    }

    pub(super) fn encode(&self) -> Result<Bytes, PayloadError> {
        payload::encode_as(formats::INBOXES, self).map(Bytes::from)
    }

    pub(crate) fn message_count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, ordinal: u32) -> Option<Arc<Message>> {
        // While all messages of the entry are needed, the ordinal is the position.
        let at = match self.0.get(ordinal as usize) {
            Some((found, _)) if *found == ordinal => ordinal as usize,
            _ => self.0.binary_search_by_key(&ordinal, |(ordinal, _)| *ordinal).ok()?,
        };
        self.0.get(at).map(|(_, message)| Arc::clone(message))
    }

    /// Returns the approximate memory use of the excerpt.
    pub(crate) fn memory_bytes(&self) -> usize {
        let bytes = |Message { topic, payload, properties, .. }: &Message| {
            let texts = [&properties.content_type, &properties.response_topic].into_iter().flatten().map(String::len);
            let user = properties.user.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
            let correlation = properties.correlation_data.as_ref().map_or(0, Vec::len);
            MESSAGE_OVERHEAD_BYTES + topic.len() + payload.len() + correlation + texts.chain(user).sum::<usize>()
        };
        MESSAGE_OVERHEAD_BYTES + self.0.iter().map(|(_, message)| bytes(message)).sum::<usize>()
    }
}
