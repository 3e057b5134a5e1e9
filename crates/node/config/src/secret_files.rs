//! Reads passwords and shared secrets from the files that the configuration names.

use crate::{config::Config, error::ConfigError, secret::Secret, sections::cluster::ClusterConfig};
use rollcall_text_files::{SecretFile, secret_warning};
use std::path::{Path, PathBuf};

const GENERATED_SECRET_FILE: &str = "cluster-secret";

impl Config {
    /// Returns the file in which a node without credentials keeps the secret that it has generated.
    #[must_use]
    pub fn generated_secret_file(&self) -> PathBuf {
        self.node.data_dir.join(GENERATED_SECRET_FILE)
    }

    /// Sets `cluster.secret` to the generated secret.
    ///
    /// # Errors
    /// Fails if the file is missing, unreadable or empty.
    pub fn read_generated_secret(&mut self) -> Result<(), ConfigError> {
        self.cluster.secret = Some(read_secret("the generated cluster secret", &self.generated_secret_file())?);
        Ok(())
    }
}

/// Reads the secret files that the configuration and the environment name. Setting a secret both inline and as a file
/// is an error, because it would be unclear which one applies.
pub(crate) fn read_files(config: &mut Config, admin_password_file: Option<&Path>) -> Result<(), ConfigError> {
    let cluster = &mut config.cluster;
    fill_from_file(&mut cluster.secret, cluster.secret_file.as_deref(), "cluster.secret", "cluster.secret_file")?;
    fill_accepted_secrets(cluster)?;

    for (index, user) in config.auth.bootstrap_users.iter_mut().enumerate() {
        let place = format!("auth.bootstrap_users[{index}].password");
        fill_from_file(&mut user.password, user.password_file.as_deref(), &place, &format!("{place}_file"))?;
    }

    let token = &mut config.auth.backup_token;
    let file = config.auth.backup_token_file.as_deref();
    fill_from_file(token, file, "auth.backup_token", "auth.backup_token_file")?;

    let token = &mut config.auth.metrics_token;
    let file = config.auth.metrics_token_file.as_deref();
    fill_from_file(token, file, "auth.metrics_token", "auth.metrics_token_file")?;

    let jwt = &mut config.auth.jwt;
    fill_from_file(&mut jwt.secret, jwt.secret_file.as_deref(), "auth.jwt.secret", "auth.jwt.secret_file")?;

    let postgres = &mut config.auth.postgres;
    let key = "auth.postgres.password";
    fill_from_file(&mut postgres.password, postgres.password_file.as_deref(), key, &format!("{key}_file"))?;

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

/// Fails if the file is unreadable, empty, too long or not text.
fn read_secret(named_by: &str, path: &Path) -> Result<Secret, ConfigError> {
    let failed = |reason: String| ConfigError::SecretFile { key: named_by.to_owned(), path: path.to_owned(), reason };
    SecretFile::open(path).and_then(|file| file.without_last_line_ending()).map(Secret::new).map_err(failed)
}

/// Warns about the secrets that have white space at an end.
pub(crate) fn warnings(Config { cluster, auth, .. }: &Config) -> impl Iterator<Item = String> {
    let named = [
        ("cluster.secret", &cluster.secret),
        ("auth.jwt.secret", &auth.jwt.secret),
        ("auth.postgres.password", &auth.postgres.password),
        ("ROLLCALL_ADMIN_PASSWORD", &auth.admin_password),
    ];

    let users = auth.bootstrap_users.iter().map(|user| ("a password in auth.bootstrap_users", &user.password));
    let all = named.into_iter().chain(users);
    all.filter_map(|(key, secret)| Some(format!("{key} {}", secret_warning(secret.as_ref()?.reveal())?)))
}
