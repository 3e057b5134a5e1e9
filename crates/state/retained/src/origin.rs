//! Records when and by whom a retained message was published.
//!
//! The origin is stored as the message's last user property, so that log entries, snapshots and backups carry it with
//! the message. The state never returns that property, and does not count it towards the byte limit.

use rollcall_types::MessageProperties;
use serde::{Deserialize, Serialize};

/// No client can send this name (MQTT-1.5.4-2).
const PROPERTY: &str = "\0by";
/// A longer client id is truncated, because the byte limit does not bound it.
const CLIENT_ID_CHARS_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetainedOrigin {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub client_id: String,
}

impl RetainedOrigin {
    pub(crate) fn append(properties: &mut MessageProperties, at_ms: u64, client_id: &str) {
        properties.user.push((PROPERTY.to_owned(), format!("{at_ms} {client_id:.CLIENT_ID_CHARS_MAX$}")));
    }

    pub(crate) fn read(properties: &MessageProperties) -> Option<Self> {
        let (_, value) = properties.user.get(without_origin(&properties.user).len())?;
        let (at_ms, client_id) = value.split_once(' ')?;
        Some(RetainedOrigin { at_ms: at_ms.parse().ok()?, client_id: client_id.to_owned() })
    }

    pub(crate) fn remove(properties: &mut MessageProperties) {
        let published = without_origin(&properties.user).len();
        properties.user.truncate(published);
    }
}

pub(crate) fn without_origin(user_properties: &[(String, String)]) -> &[(String, String)] {
    match user_properties {
        [published @ .., (name, _)] if name == PROPERTY => published,
        all => all,
    }
}

/// Removes the origin's property and returns its value. Returns an empty string and changes nothing unless the
/// properties end with exactly one origin, of 1 to 65 535 bytes.
pub(crate) fn split_origin(properties: &mut MessageProperties) -> String {
    let user = &mut properties.user;
    let is_single = without_origin(without_origin(user)).len() + 1 == user.len();
    let origin = user.pop_if(|(_, value)| is_single && (1..=usize::from(u16::MAX)).contains(&value.len()));
    user.shrink_to_fit();
    origin.map(|(_, value)| value).unwrap_or_default()
}

/// The inverse of [`split_origin`].
pub(crate) fn join_origin(properties: &mut MessageProperties, value: &str) {
    if !value.is_empty() {
        properties.user.push((PROPERTY.to_owned(), value.to_owned()));
    }
}
