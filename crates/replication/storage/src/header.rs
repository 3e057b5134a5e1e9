//! The encoding of a data directory's header, which records the cluster and node that own it. `directory.rs` does the
//! file I/O.

use crate::envelope::{ChecksumScope, ENVELOPE_HEADER_BYTES, EnvelopeError, FORMAT_VERSION};
use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

const CHECKSUM_SCOPE: ChecksumScope<'static> = ChecksumScope { domain: "rollcall header", location: &[] };

/// The header's version once the journal may hold logs of partitions. The content is the same. Earlier releases would
/// look for these logs in sled, and reject the directory because of this version.
pub(crate) const PARTITION_JOURNAL_VERSION: u8 = 2;

/// A cluster's id, chosen at bootstrap and displayed as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The random id that a data directory gets when it is created. A copy has the same id; an emptied directory gets a new
/// one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct DirectoryId(pub [u8; 16]);

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// The cluster and node that own a data directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Data about the cluster's bootstrap. This crate treats it as opaque.
    pub founding: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) id: DirectoryId,
    pub(crate) identity: Option<Identity>,
    /// True if the journal exists and may hold logs of partitions. It is stored as the header's version.
    #[serde(skip)]
    pub(crate) has_partition_journal: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum HeaderError {
    UnsupportedVersion(u8),
    Damaged(String),
}

impl Header {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, String> {
        let version = if self.has_partition_journal { PARTITION_JOURNAL_VERSION } else { FORMAT_VERSION };
        let body = postcard::to_vec(self).map_err(|error| error.to_string())?;
        Ok(CHECKSUM_SCOPE.seal_with_version(version, &body))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Header, HeaderError> {
        let (body, has_partition_journal) = match CHECKSUM_SCOPE.unseal(bytes) {
            Ok(body) => (body, false),
            // The checksum is verified before the version.
            Err(EnvelopeError::UnsupportedVersion(PARTITION_JOURNAL_VERSION)) => {
                (&bytes[ENVELOPE_HEADER_BYTES..], true)
            }
            Err(EnvelopeError::UnsupportedVersion(version)) => return Err(HeaderError::UnsupportedVersion(version)),
            Err(damaged) => return Err(HeaderError::Damaged(damaged.to_string())),
        };

        let header: Header = postcard::from_bytes(body).map_err(|error| HeaderError::Damaged(error.to_string()))?;
        Ok(Header { has_partition_journal, ..header })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn adopted() -> Header {
        Header {
            id: DirectoryId([7; 16]),
            identity: Some(Identity { cluster: ClusterId(5), node: NodeId(3), founding: vec![1, 2] }),
            has_partition_journal: false,
        }
    }

    #[test]
    fn a_header_of_format_1_is_still_read() {
        let stored = [1, 0xc7, 0x0b, 0xc3, 0xf0, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 1, 5, 3, 2, 1, 2];
        assert_eq!(Header::decode(&stored), Ok(adopted()));
        assert_eq!(adopted().encode().unwrap(), stored);
    }

    #[test]
    fn the_encoding_of_header_version_2_is_stable() {
        let header = Header { has_partition_journal: true, ..adopted() };
        let stored = [2, 0xfa, 0x32, 0x26, 0x86, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 1, 5, 3, 2, 1, 2];
        assert_eq!(header.encode().unwrap(), stored);
        assert_eq!(Header::decode(&stored), Ok(header));
    }

    #[test]
    fn a_reader_of_format_1_rejects_a_header_with_the_partition_journal() {
        let header = Header { has_partition_journal: true, ..adopted() };
        let stored = header.encode().unwrap();
        assert_eq!(CHECKSUM_SCOPE.unseal(&stored), Err(EnvelopeError::UnsupportedVersion(2)));
        assert_eq!(Header::decode(&stored), Ok(header));
    }
}
