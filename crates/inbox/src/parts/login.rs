//! Whose a session is: the username and the identity, as one row of bytes.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// No UTF-8 has this byte, so the first one ends the username.
const SEPARATOR: u8 = 0xff;
/// So many lie in place, as those of a short client id do.
const SHORT_BYTES_MAX: usize = 22;

/// Stored as the username, then the identity. Not shared between sessions, since an identity has the client's address.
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
        fn any_username_and_identity_stay_apart(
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
