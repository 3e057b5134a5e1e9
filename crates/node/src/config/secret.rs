//! Redacts passwords and shared secrets in logs and listings, and reads them from their files.

use super::{ClusterConfig, Config, ConfigError};
use serde::{Deserialize, Serialize, Serializer};
use std::{fmt, path::Path};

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

/// Reads the secret files that the configuration and the environment name. Setting a secret both inline and as a file
/// is an error, because it would be unclear which one applies.
pub(super) fn read_files(config: &mut Config, admin_password_file: Option<&Path>) -> Result<(), ConfigError> {
    let cluster = &mut config.cluster;
    fill_from_file(&mut cluster.secret, cluster.secret_file.as_deref(), "cluster.secret", "cluster.secret_file")?;
    fill_accepted_secrets(cluster)?;
    for (index, user) in config.auth.bootstrap_users.iter_mut().enumerate() {
        let place = format!("auth.bootstrap_users[{index}].password");
        fill_from_file(&mut user.password, user.password_file.as_deref(), &place, &format!("{place}_file"))?;
    }
    let jwt = &mut config.auth.jwt;
    fill_from_file(&mut jwt.secret, jwt.secret_file.as_deref(), "auth.jwt.secret", "auth.jwt.secret_file")?;
    let admin = &mut config.auth.admin_password;
    fill_from_file(admin, admin_password_file, "ROLLCALL_ADMIN_PASSWORD", "ROLLCALL_ADMIN_PASSWORD_FILE")
}

fn fill_accepted_secrets(cluster: &mut ClusterConfig) -> Result<(), ConfigError> {
    const FILE_KEY: &str = "cluster.accepted_secrets_file";
    let Some(path) = &cluster.accepted_secrets_file else { return Ok(()) };
    if !cluster.accepted_secrets.is_empty() {
        return Err(ConfigError::Invalid {
            problems: vec![format!("cluster.accepted_secrets and {FILE_KEY} are both set; set one of them")],
        });
    }
    // The file is not split into lines, because a secret may have several, as long Base64 output does.
    cluster.accepted_secrets = vec![read_secret(FILE_KEY, path)?];
    Ok(())
}

fn fill_from_file(
    secret: &mut Option<Secret>,
    file: Option<&Path>,
    key: &str,
    file_key: &str,
) -> Result<(), ConfigError> {
    let Some(path) = file else { return Ok(()) };
    if secret.is_some() {
        return Err(ConfigError::Invalid {
            problems: vec![format!("{key} and {file_key} are both set; set one of them")],
        });
    }
    *secret = Some(read_secret(file_key, path)?);
    Ok(())
}

/// Reads a secret file and strips the trailing newline. Fails if the file is unreadable, empty, too long or not text.
fn read_secret(named_by: &str, path: &Path) -> Result<Secret, ConfigError> {
    let failed = |reason: String| ConfigError::SecretFile { key: named_by.to_owned(), path: path.to_owned(), reason };
    rollcall_text_files::read_secret_file(path).map(Secret::new).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_what_may_have_a_secret_in_it_the_rest_is_shown() {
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
