//! The connection details that a claim recorded. The client's record and the connection's feed entries share one copy.
//! The fields are packed into a single allocation, because there is one value per client record and per connection in
//! the feed.

use crate::ClaimDetails;
use rollcall_types::{ClusterTime, Epoch, Protocol};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// Byte offsets of the fixed-size fields. The user name and the peer address follow them.
const CONNECTED_AT: usize = 0;
const PREV_EPOCH: usize = 8;
const SESSION_EXPIRY: usize = 16;
const USERNAME_BYTES: usize = 20;
const KEEP_ALIVE: usize = 24;
const PROTOCOL: usize = 26;
const CLEAN_START: usize = 27;
const STRINGS_START: usize = 28;

/// The details of one connection and the epoch of the previous claim. Clones share the allocation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "UnpackedConnectionDetails", into = "UnpackedConnectionDetails")]
pub struct ConnectionDetails(Arc<[u8]>);

/// [`ConnectionDetails`] as separate fields. This form is persisted and sent between nodes: add fields only at the end,
/// and only with a new format version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnpackedConnectionDetails {
    /// Cluster time of the claim.
    pub connected_at: ClusterTime,
    /// Epoch of the client's previous claim, or `None` if the client had no record. A feed consumer compares it with
    /// the last epoch it saw to detect missed connections.
    pub prev_epoch: Option<Epoch>,
    /// Empty for an anonymous client.
    pub username: Box<str>,
    /// `address:port` of the client.
    pub peer: Box<str>,
    /// Session expiry in seconds after the disconnect, or [`rollcall_types::SESSION_NEVER_EXPIRES_S`].
    pub session_expiry_s: u32,
    /// Effective keep-alive in seconds; 0 disables it.
    pub keep_alive_s: u16,
    pub protocol: Protocol,
    pub clean_start: bool,
}

impl ConnectionDetails {
    /// Packs the details of a claim made at `at`. `prev_epoch` is the epoch of the client's previous claim.
    pub(crate) fn from_claim(details: &ClaimDetails, at: ClusterTime, prev_epoch: Option<Epoch>) -> ConnectionDetails {
        pack(
            (at, prev_epoch),
            (&details.username, &details.peer),
            (details.session_expiry_s, details.keep_alive_s, details.protocol, details.clean_start),
        )
    }

    #[must_use]
    pub fn connected_at(&self) -> ClusterTime {
        ClusterTime(u64::from_le_bytes(self.read_field(CONNECTED_AT)))
    }

    #[must_use]
    pub fn prev_epoch(&self) -> Option<Epoch> {
        // Epochs start at 1, so a stored 0 means that there is no previous epoch.
        Some(Epoch(u64::from_le_bytes(self.read_field(PREV_EPOCH)))).filter(|epoch| epoch.0 > 0)
    }

    #[must_use]
    pub fn username(&self) -> &str {
        self.read_str(STRINGS_START, self.peer_offset())
    }

    #[must_use]
    pub fn peer(&self) -> &str {
        self.read_str(self.peer_offset(), self.0.len())
    }

    #[must_use]
    pub fn session_expiry_s(&self) -> u32 {
        u32::from_le_bytes(self.read_field(SESSION_EXPIRY))
    }

    #[must_use]
    pub fn keep_alive_s(&self) -> u16 {
        u16::from_le_bytes(self.read_field(KEEP_ALIVE))
    }

    #[must_use]
    pub fn protocol(&self) -> Protocol {
        match self.read_field::<1>(PROTOCOL) {
            [3] => Protocol::V31,
            [4] => Protocol::V311,
            _ => Protocol::V5,
        }
    }

    #[must_use]
    pub fn clean_start(&self) -> bool {
        self.read_field(CLEAN_START) == [1]
    }

    /// Changes the keep-alive in this value only. Existing clones keep the old one.
    pub(crate) fn change_keep_alive(&mut self, keep_alive_s: u16) {
        self.write_field(KEEP_ALIVE, keep_alive_s.to_le_bytes());
    }

    /// Changes the session expiry in this value only. Existing clones keep the old one.
    pub(crate) fn change_session_expiry(&mut self, session_expiry_s: u32) {
        self.write_field(SESSION_EXPIRY, session_expiry_s.to_le_bytes());
    }

    fn write_field<const N: usize>(&mut self, place: usize, to: [u8; N]) {
        if let Some(bytes) = Arc::make_mut(&mut self.0).get_mut(place..place + N) {
            bytes.copy_from_slice(&to);
        }
    }

    fn peer_offset(&self) -> usize {
        STRINGS_START
            .saturating_add(usize::try_from(u32::from_le_bytes(self.read_field(USERNAME_BYTES))).unwrap_or(usize::MAX))
    }

    /// Returns the bytes of a fixed-size field. The offset is always in range, because only [`pack`] creates values.
    fn read_field<const N: usize>(&self, place: usize) -> [u8; N] {
        self.0.get(place..place + N).and_then(|bytes| bytes.try_into().ok()).unwrap_or([0; N])
    }

    fn read_str(&self, from: usize, to: usize) -> &str {
        self.0.get(from..to).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
    }
}

fn pack(
    (connected_at, prev_epoch): (ClusterTime, Option<Epoch>),
    (username, peer): (&str, &str),
    (session_expiry_s, keep_alive_s, protocol, clean_start): (u32, u16, Protocol, bool),
) -> ConnectionDetails {
    let mut bytes = Vec::with_capacity(STRINGS_START + username.len() + peer.len());
    bytes.extend(connected_at.0.to_le_bytes());
    bytes.extend(prev_epoch.map_or(0, |epoch| epoch.0).to_le_bytes());
    bytes.extend(session_expiry_s.to_le_bytes());
    bytes.extend(u32::try_from(username.len()).unwrap_or(u32::MAX).to_le_bytes());

    bytes.extend(keep_alive_s.to_le_bytes());
    bytes.extend([protocol.level(), u8::from(clean_start)]);
    bytes.extend(username.as_bytes());
    bytes.extend(peer.as_bytes());
    ConnectionDetails(bytes.into())
}

impl From<UnpackedConnectionDetails> for ConnectionDetails {
    fn from(facts: UnpackedConnectionDetails) -> ConnectionDetails {
        pack(
            (facts.connected_at, facts.prev_epoch),
            (&facts.username, &facts.peer),
            (facts.session_expiry_s, facts.keep_alive_s, facts.protocol, facts.clean_start),
        )
    }
}

impl From<ConnectionDetails> for UnpackedConnectionDetails {
    fn from(facts: ConnectionDetails) -> UnpackedConnectionDetails {
        UnpackedConnectionDetails {
            connected_at: facts.connected_at(),
            prev_epoch: facts.prev_epoch(),
            username: facts.username().into(),
            peer: facts.peer().into(),
            session_expiry_s: facts.session_expiry_s(),
            keep_alive_s: facts.keep_alive_s(),
            protocol: facts.protocol(),
            clean_start: facts.clean_start(),
        }
    }
}

impl fmt::Debug for ConnectionDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        UnpackedConnectionDetails::from(self.clone()).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ConnectionDetails {
        pub(crate) fn is_same_memory(&self, other: &ConnectionDetails) -> bool {
            Arc::ptr_eq(&self.0, &other.0)
        }
    }

    #[test]
    fn changing_keep_alive_or_expiry_affects_no_clone_or_other_field() {
        let unpacked = UnpackedConnectionDetails {
            connected_at: ClusterTime(u64::MAX),
            prev_epoch: Some(Epoch(7)),
            username: "ü".into(),
            peer: "[::1]:1".into(),
            session_expiry_s: u32::MAX,
            keep_alive_s: 0x0102,
            protocol: Protocol::V5,
            clean_start: true,
        };

        let before = ConnectionDetails::from(unpacked.clone());
        let mut after = before.clone();
        after.change_keep_alive(0xfffe);
        after.change_session_expiry(0x0102_0304);
        assert_eq!(UnpackedConnectionDetails::from(before), unpacked);

        let expected = UnpackedConnectionDetails { keep_alive_s: 0xfffe, session_expiry_s: 0x0102_0304, ..unpacked };
        assert_eq!(UnpackedConnectionDetails::from(after), expected);
    }

    #[test]
    fn connection_facts_round_trip() {
        for (username, peer, prev_epoch, protocol) in [
            ("", "", None, Protocol::V31),
            ("ü", "[2001:db8::1]:65535", Some(Epoch(1 << 52)), Protocol::V311),
            ("alice", "", Some(Epoch(1)), Protocol::V5),
        ] {
            let facts = UnpackedConnectionDetails {
                connected_at: ClusterTime(u64::MAX),
                prev_epoch,
                username: username.into(),
                peer: peer.into(),
                session_expiry_s: u32::MAX - 1,
                keep_alive_s: u16::MAX - 1,
                protocol,
                clean_start: username.is_empty(),
            };
            assert_eq!(UnpackedConnectionDetails::from(ConnectionDetails::from(facts.clone())), facts);
        }
    }
}
