//! One device identity and its limits. These types are stored: change them only with a new format version.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{borrow::Cow, fmt, ops::RangeInclusive};
use xxhash_rust::xxh3::Xxh3;

pub const KEY_BYTES: RangeInclusive<usize> = 16..=128;
pub const PROPERTIES_MAX: usize = 10;
pub const PROPERTY_NAME_BYTES_MAX: usize = 256;
pub const PROPERTY_VALUE_BYTES_MAX: usize = 1024;
/// An upper bound for the encoded size of an identity's lengths, flag and time.
const FIXED_BYTES: usize = 20;
/// An upper bound for the encoded size of a property's two lengths.
const PROPERTY_FIXED_BYTES: usize = 4;
/// An upper bound for the encoded size of a user name's tag and length.
const USERNAME_FIXED_BYTES: usize = 3;

/// Names and values of MQTT 5 user properties.
pub type Properties = Box<[(String, String)]>;

/// An HMAC key. `Debug` does not print it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceKey(#[serde(with = "serde_bytes")] Box<[u8]>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub enabled: bool,
    /// The only user that may connect under this client id. Since
    /// format 10.
    pub username: Option<String>,
    pub primary_key: DeviceKey,
    pub secondary_key: DeviceKey,
    /// Added to every message that the device publishes.
    pub properties: Properties,
    /// Unix time in milliseconds.
    pub created_at_ms: u64,
}

/// The first stored field of an identity. Earlier formats have a `bool` here, which is encoded like the first two
/// variants, so an identity without a user name keeps its bytes.
#[derive(Serialize, Deserialize)]
enum Head<'a> {
    Disabled,
    Enabled,
    WithUsername { enabled: bool, username: Cow<'a, str> },
}

impl Serialize for Identity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let head = match &self.username {
            Some(username) => Head::WithUsername { enabled: self.enabled, username: Cow::Borrowed(username) },
            None if self.enabled => Head::Enabled,
            None => Head::Disabled,
        };

        (head, &self.primary_key, &self.secondary_key, &self.properties, self.created_at_ms).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Identity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (head, primary_key, secondary_key, properties, created_at_ms) =
            <(Head<'_>, DeviceKey, DeviceKey, Properties, u64)>::deserialize(deserializer)?;

        let (enabled, username) = match head {
            Head::Disabled => (false, None),
            Head::Enabled => (true, None),
            Head::WithUsername { enabled, username } => (enabled, Some(username.into_owned())),
        };

        Ok(Identity { enabled, username, primary_key, secondary_key, properties, created_at_ms })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidIdentity {
    #[error("a key must decode to {} to {} bytes, but this one has {bytes}", KEY_BYTES.start(), KEY_BYTES.end())]
    KeyLength { bytes: usize },
    #[error("an identity can have at most {PROPERTIES_MAX} properties")]
    TooManyProperties,
    #[error(
        "a property needs a name of 1 to {PROPERTY_NAME_BYTES_MAX} bytes and a value of at most \
         {PROPERTY_VALUE_BYTES_MAX} bytes"
    )]
    PropertyLength,
    #[error("a property must not contain control characters or Unicode non-characters")]
    PropertyCharacter,
}

impl DeviceKey {
    pub fn new(bytes: &[u8]) -> Result<Self, InvalidIdentity> {
        match KEY_BYTES.contains(&bytes.len()) {
            true => Ok(DeviceKey(bytes.into())),
            false => Err(InvalidIdentity::KeyLength { bytes: bytes.len() }),
        }
    }

    /// Returns the stored form of a missing key, which is too short for a key. The bytes must be random, because
    /// releases before format 9 would verify tokens with them.
    #[must_use]
    pub fn absent(random: [u8; *KEY_BYTES.start() - 1]) -> Self {
        DeviceKey(random.into())
    }

    /// Returns `None` for [`Self::absent`].
    #[must_use]
    pub fn reveal(&self) -> Option<&[u8]> {
        KEY_BYTES.contains(&self.0.len()).then_some(&self.0)
    }
}

impl From<[u8; 32]> for DeviceKey {
    fn from(bytes: [u8; 32]) -> Self {
        DeviceKey(bytes.into())
    }
}

impl fmt::Debug for DeviceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeviceKey(…)")
    }
}

impl Identity {
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        [&self.primary_key, &self.secondary_key].into_iter().filter_map(DeviceKey::reveal)
    }

    /// An identity without keys only labels a device that logs in with other credentials.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        self.keys().next().is_some()
    }

    /// Returns the hash that identifies this version. It must be equal on all members and in all releases.
    #[must_use]
    pub fn tag(&self) -> u64 {
        let mut hasher = Xxh3::new();
        hasher.update(&[u8::from(self.enabled)]);
        hasher.update(&self.created_at_ms.to_le_bytes());

        let username = self.username.as_deref().unwrap_or_default();
        let keys = [&self.primary_key, &self.secondary_key].map(|key| key.reveal().unwrap_or_default());
        let labels = self.properties.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]);
        for field in [username.as_bytes()].into_iter().chain(keys).chain(labels) {
            hasher.update(&(field.len() as u64).to_le_bytes());
            hasher.update(field);
        }

        hasher.digest()
    }

    /// Returns the size that counts against a partition's limit.
    #[must_use]
    pub fn bytes(&self, client_id: &str) -> usize {
        let properties = self.properties.iter().map(|(name, value)| PROPERTY_FIXED_BYTES + name.len() + value.len());
        let keys = self.primary_key.0.len() + self.secondary_key.0.len();
        let username = self.username.as_ref().map_or(0, |name| USERNAME_FIXED_BYTES + name.len());
        FIXED_BYTES + client_id.len() + username + keys + properties.sum::<usize>()
    }
}

/// Checks the limits. It also rejects the characters for which a subscriber may close its connection (MQTT 5.0, 1.5.4).
pub fn validate_properties(properties: &[(String, String)]) -> Result<(), InvalidIdentity> {
    let is_forbidden = |c: char| c.is_control() || matches!(c, '\u{fdd0}'..='\u{fdef}') || c as u32 & 0xfffe == 0xfffe;
    if properties.len() > PROPERTIES_MAX {
        return Err(InvalidIdentity::TooManyProperties);
    }

    for (name, value) in properties {
        if !(1..=PROPERTY_NAME_BYTES_MAX).contains(&name.len()) || value.len() > PROPERTY_VALUE_BYTES_MAX {
            return Err(InvalidIdentity::PropertyLength);
        }
        if name.chars().chain(value.chars()).any(is_forbidden) {
            return Err(InvalidIdentity::PropertyCharacter);
        }
    }

    Ok(())
}
