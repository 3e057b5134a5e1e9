//! The key of this node's QUIC stateless resets.
//!
//! No other node may have it: a node sends the reset token for any connection id that it does not know, so it would
//! reveal the tokens of this node's live connections (RFC 9000, 21.11). The key is stored, so that a restarted node can
//! reset the connections that it lost.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

const FILE_NAME: &str = "quic-reset-key";
const KEY_BYTES: usize = 32;

/// A missing or truncated key is replaced. Clients of the previous process then wait for their own timeout.
pub(crate) fn load_or_create(data_directory: &Path) -> Vec<u8> {
    let path = data_directory.join(FILE_NAME);

    // A power loss can leave a file of zeros.
    if let Some(key) = fs::read(&path).ok().filter(|key| key.len() == KEY_BYTES && *key != [0; KEY_BYTES]) {
        return key;
    }

    let key: [u8; KEY_BYTES] = rand::random();
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(&key)) {
        tracing::warn!(%error, path = %path.display(), "cannot store the QUIC reset key; it lasts until the next restart");
    }

    key.to_vec()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn each_node_has_its_own_key_which_survives_a_restart() {
        let [one, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let key = load_or_create(one.path());
        assert_eq!(load_or_create(one.path()), key);
        assert_ne!(load_or_create(other.path()), key);

        for damaged in [&[1][..], &[0; KEY_BYTES]] {
            fs::write(one.path().join(FILE_NAME), damaged).unwrap();
            assert_ne!(load_or_create(one.path()), damaged);
        }
    }
}
