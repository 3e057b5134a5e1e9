//! Incoming and outgoing topic aliases (MQTT 5.0, 3.3.2.3.4). Aliases are valid for one connection only.

use crate::{Fault, OutgoingAlias};
use rollcall_types::Message;
use std::{collections::BTreeMap, num::NonZeroU16, sync::Arc};

/// Maximum number of outgoing aliases per client, even if the client allows more. This bounds their memory use.
const OUTGOING_MAX: u16 = 16;

/// Maps the client's aliases to topic names.
#[derive(Clone, Debug, Default)]
pub(crate) struct IncomingAliases(BTreeMap<u16, Arc<str>>);

impl IncomingAliases {
    pub(crate) fn topic_of(&self, alias: u16) -> Option<&str> {
        self.0.get(&alias).map(|topic| &**topic)
    }

    /// Fills in the topic if the client sent only an alias, and otherwise stores the mapping. `most` is the Topic Alias
    /// Maximum announced to the client, which bounds the size of the map.
    pub(crate) fn resolve(&mut self, alias: Option<u16>, message: &mut Arc<Message>, max: u16) -> Result<(), Fault> {
        let Some(alias) = alias else {
            // MQTT 5.0, 3.3.2.1: an empty topic requires an alias.
            return if message.topic.is_empty() { Err(Fault::ProtocolError) } else { Ok(()) };
        };
        if alias == 0 || alias > max {
            return Err(Fault::TopicAliasInvalid); // MQTT-3.3.2-8, MQTT-3.3.2-9
        }

        if message.topic.is_empty() {
            let topic = self.0.get(&alias).ok_or(Fault::ProtocolError)?; // MQTT 5.0, 3.3.2.3.4
            Arc::make_mut(message).topic.push_str(topic);
        } else if self.0.get(&alias).is_none_or(|known| **known != *message.topic) {
            self.0.insert(alias, Arc::from(message.topic.as_str()));
        }

        Ok(())
    }
}

/// The aliases used in packets to the client. The first topics sent get an alias, and aliases are never reassigned.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutgoingAliases {
    max: u16,
    topics: Vec<Box<str>>,
}

impl OutgoingAliases {
    pub(crate) fn new(most: u16) -> Self {
        OutgoingAliases { max: most.min(OUTGOING_MAX), topics: Vec::new() }
    }

    pub(crate) fn get_or_assign(&mut self, topic: &str) -> Option<OutgoingAlias> {
        if self.max == 0 {
            return None;
        }

        let (place, is_new) = match self.topics.iter().position(|known| **known == *topic) {
            Some(place) => (place, false),
            None if self.topics.len() < usize::from(self.max) => {
                self.topics.push(topic.into());
                (self.topics.len() - 1, true)
            }
            None => return None,
        };

        let alias = NonZeroU16::MIN.saturating_add(u16::try_from(place).ok()?);
        Some(OutgoingAlias { alias, is_new })
    }

    /// Undoes the latest alias assignment, because the packet that would have announced the alias was not sent.
    pub(crate) fn undo_assignment(&mut self, alias: OutgoingAlias) {
        if alias.is_new && usize::from(alias.alias.get()) == self.topics.len() {
            self.topics.pop();
        }
    }
}
