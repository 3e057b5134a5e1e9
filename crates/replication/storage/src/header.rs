//! The encoding of a data directory's header, which records the cluster and node that own it. `directory.rs` does the
//! file I/O.

use crate::envelope::{ChecksumScope, EnvelopeError};
use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

const CHECKSUM_SCOPE: ChecksumScope<'static> = ChecksumScope { domain: "rollcall header", location: &[] };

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
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum HeaderError {
    UnsupportedVersion(u8),
    Damaged(String),
}

impl Header {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, String> {
        postcard::to_allocvec(self).map(|body| CHECKSUM_SCOPE.seal(&body)).map_err(|error| error.to_string())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Header, HeaderError> {
        let body = CHECKSUM_SCOPE.unseal(bytes).map_err(|error| match error {
            EnvelopeError::UnsupportedVersion(version) => HeaderError::UnsupportedVersion(version),
            damaged => HeaderError::Damaged(damaged.to_string()),
        })?;
        postcard::from_bytes(body).map_err(|error| HeaderError::Damaged(error.to_string()))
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
        }
    }

    #[test]
    fn a_header_of_format_1_is_still_read() {
        let stored = [1, 0xc7, 0x0b, 0xc3, 0xf0, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 1, 5, 3, 2, 1, 2];
        assert_eq!(Header::decode(&stored), Ok(adopted()));
        assert_eq!(adopted().encode().unwrap(), stored);
    }
}
