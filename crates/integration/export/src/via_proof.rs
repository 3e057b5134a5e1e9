//! Proves that a sink of this cluster has set a message's `rollcall-via`, which any client could set or copy.

use hmac::{Hmac, KeyInit as _, Mac as _};
use rollcall_types::Message;
use sha2::{Digest as _, Sha256};
use std::fmt;

/// Not under `rollcall-`, because the sink of another cluster renames such properties.
const PROOF_PROPERTY: &str = "via-proof";

/// The same on all nodes of a cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct ViaKey([u8; 32]);

impl ViaKey {
    #[must_use]
    pub fn derive(cluster_secret: &str) -> Self {
        ViaKey(Sha256::new().chain_update("rollcall-via\0").chain_update(cluster_secret).finalize().into())
    }

    /// Adds the proof for the mark `via`. It holds only for this payload.
    pub fn add_proof(&self, via: &str, message: &mut Message) {
        let proof = self.proof(via, &message.payload);
        message.properties.user.extend(proof.map(|proof| (PROOF_PROPERTY.to_owned(), proof)));
    }

    pub(crate) fn has_proof(&self, via: &str, message: &Message) -> bool {
        let Some(proof) = self.proof(via, &message.payload) else { return false };
        message.properties.user.iter().any(|(name, value)| name == PROOF_PROPERTY && *value == proof)
    }

    fn proof(&self, via: &str, payload: &[u8]) -> Option<String> {
        let mac =
            Hmac::<Sha256>::new_from_slice(&self.0).ok()?.chain_update(via).chain_update([0]).chain_update(payload);
        let tag = *mac.finalize().into_bytes().first_chunk::<8>()?;
        Some(format!("{:016x}", u64::from_be_bytes(tag)))
    }
}

impl fmt::Debug for ViaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ViaKey")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::QoS;

    #[test]
    fn a_proof_holds_only_for_its_cluster_its_sink_and_its_payload() {
        let key = ViaKey::derive("secret");
        let properties = Default::default();
        let mut message =
            Message { topic: "t".into(), payload: b"a".to_vec(), qos: QoS::AtLeastOnce, retain: false, properties };
        assert!(!key.has_proof("c/out", &message));

        key.add_proof("c/out", &mut message);
        assert!(key.has_proof("c/out", &Message { topic: "prefix/t".into(), ..message.clone() }));
        assert!(!key.has_proof("c/other", &message));
        assert!(!ViaKey::derive("other").has_proof("c/out", &message));
        assert!(!key.has_proof("c/out", &Message { payload: b"b".to_vec(), ..message }));
    }
}
