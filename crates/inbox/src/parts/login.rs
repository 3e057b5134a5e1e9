//! Whose a session is: the username and the identity, in one allocation.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// No UTF-8 has this byte, so the first one ends the username.
const SEPARATOR: u8 = 0xff;

/// Stored as the username, then the identity.
#[derive(Clone, Debug)]
pub(crate) struct Login(Box<[u8]>);

impl Login {
    pub(crate) fn new(username: &str, identity: &[u8]) -> Login {
        Login([username.as_bytes(), &[SEPARATOR], identity].concat().into())
    }

    pub(crate) fn username(&self) -> &str {
        self.0.utf8_chunks().next().map_or("", |text| text.valid())
    }

    pub(crate) fn identity(&self) -> &[u8] {
        self.0.get(self.username().len() + 1..).unwrap_or_default()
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
        fn any_username_and_identity_stay_apart(username: String, identity: Vec<u8>) {
            let bytes = encode(&Login::new(&username, &identity));
            prop_assert_eq!(&bytes, &encode(&(&username, &identity)));
            let login: Login = decode(&bytes);
            prop_assert_eq!((login.username(), login.identity()), (&*username, &*identity));
        }
    }
}
