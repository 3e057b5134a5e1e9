//! The username and identity of a session's owner, stored in a single byte string.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// This byte never occurs in UTF-8, so its first occurrence ends the username.
const SEPARATOR: u8 = 0xff;
/// Values up to this length are stored inline, like short client ids.
const SHORT_BYTES_MAX: usize = 22;

/// A session's username and the broker's opaque identity data, serialized in that order. Sessions do not share this
/// value, because the identity contains the client's address.
#[derive(Clone, Debug)]
pub(crate) enum Login {
    Short(u8, [u8; SHORT_BYTES_MAX]),
    Long(Box<[u8]>),
}

impl Login {
    pub(crate) fn new(username: &str, identity: &[u8]) -> Login {
        let bytes = [username.as_bytes(), &[SEPARATOR], identity].concat();
        let mut short = [0; SHORT_BYTES_MAX];
        let Some(used) = short.get_mut(..bytes.len()) else { return Login::Long(bytes.into()) };
        used.copy_from_slice(&bytes);
        Login::Short(bytes.len() as u8, short)
    }

    pub(crate) fn username(&self) -> &str {
        self.bytes().utf8_chunks().next().map_or("", |text| text.valid())
    }

    pub(crate) fn identity(&self) -> &[u8] {
        &self.bytes()[self.username().len() + 1..]
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Login::Short(len, bytes) => &bytes[..usize::from(*len)],
            Login::Long(bytes) => bytes,
        }
    }
}

impl Serialize for Login {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.username(), self.identity()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Login {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Login, D::Error> {
        <(String, Vec<u8>)>::deserialize(deserializer).map(|(username, identity)| Login::new(&username, &identity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use rollcall_test_stored_bytes::{decode, encode};

    proptest! {
        #[test]
        fn username_and_identity_round_trip_separately(
            username in ".{0,8}",
            identity in prop::collection::vec(prop_oneof![Just(SEPARATOR), any::<u8>()], 0..30),
        ) {
            let bytes = encode(&Login::new(&username, &identity));
            prop_assert_eq!(&bytes, &encode(&(&username, &identity)));
            let login: Login = decode(&bytes);
            prop_assert_eq!((login.username(), login.identity()), (&*username, &*identity));
        }
    }
}
