//! Redacts passwords and shared secrets in logs and listings.

use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

/// The text that replaces a secret when a configuration is displayed.
const REDACTED: &str = "***";

/// A string that `Debug` and serialization redact. Serialization does show whether it is empty.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    #[must_use]
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    /// Returns the unredacted value.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(if self.0.is_empty() { "" } else { REDACTED })
    }
}

/// Defines a string type that may contain a secret. `Debug` and serialization redact only the secret part.
macro_rules! partly_secret {
    ($(#[$doc:meta])* $name:ident, $shown:ident) => {
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Eq, Deserialize)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            #[must_use]
            pub fn new(text: impl Into<String>) -> Self {
                $name(text.into())
            }

            /// Returns the unredacted value.
            #[must_use]
            pub fn reveal(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&$shown(&self.0), f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&$shown(&self.0))
            }
        }
    };
}

partly_secret! {
    /// A `name=value` pair. The value is redacted unless it consists only of placeholders.
    SecretPair, redact_pair
}

partly_secret! {
    /// A URL. Its credentials are redacted, and so are query values that are not placeholders.
    SecretUrl, redact_url
}

impl SecretUrl {
    /// Returns the URL as it is displayed.
    #[must_use]
    pub fn redacted(&self) -> String {
        redact_url(&self.0)
    }
}

fn redact_pair(pair: &str) -> String {
    match pair.split_once('=') {
        Some((_, value)) if has_only_placeholders(value.trim()) => pair.to_owned(),
        Some((name, _)) => format!("{name}={REDACTED}"),
        None => REDACTED.to_owned(),
    }
}

fn redact_url(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    let (host, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let host = host.rsplit_once('@').map_or(host.to_owned(), |(_, host)| format!("{REDACTED}@{host}"));
    let (path, query) = path.split_at(path.find('?').map_or(path.len(), |at| at + 1));
    let query = if query.is_empty() { Vec::new() } else { query.split('&').map(redact_pair).collect() };
    format!("{scheme}{host}{path}{}", query.join("&"))
}

/// Returns true if `text` is empty or consists only of `${…}` placeholders.
fn has_only_placeholders(mut text: &str) -> bool {
    while let Some((_, behind)) = text.strip_prefix("${").and_then(|rest| rest.split_once('}')) {
        text = behind;
    }
    text.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redaction_keeps_the_non_secret_parts() {
        for (pair, shown) in [
            ("username=${Username}", "username=${Username}"),
            ("id=${ClientId}${Username}", "id=${ClientId}${Username}"),
            ("Authorization=Bearer abc", "Authorization=***"),
            ("Authorization=${Username} abc", "Authorization=***"),
            ("empty=", "empty="),
            ("abc", "***"),
        ] {
            assert_eq!(format!("{:?}", SecretPair::new(pair)), format!("{shown:?}"));
        }

        for (url, shown) in [
            ("", ""),
            ("https://id.example/auth/${ClientId}", "https://id.example/auth/${ClientId}"),
            ("https://ada:abc@id.example:8/auth", "https://***@id.example:8/auth"),
            ("https://id.example?key=abc&id=${ClientId}", "https://id.example?key=***&id=${ClientId}"),
            ("https://id.example/a@b", "https://id.example/a@b"),
            ("ada:a@bc@id.example", "***@id.example"),
        ] {
            assert_eq!(format!("{:?}", SecretUrl::new(url)), format!("{shown:?}"));
        }
    }
}
