//! Gives a single node without configured credentials a random cluster secret, which it keeps in its data directory.

use rollcall_config::Config;
use rollcall_operations::errors::StartError;
use rollcall_storage::DirectoryError;
use std::{
    fs::File,
    io::{self, Write as _},
    path::Path,
};
use tempfile::NamedTempFile;

const SECRET_BYTES: usize = 32;

/// Sets `cluster.secret` if the node has no credentials. The caller must hold the lock of the data directory.
pub(crate) fn load_or_create(config: &mut Config) -> Result<(), StartError> {
    if config.cluster.has_credentials() {
        return Ok(());
    }

    let path = config.generated_secret_file();
    if !path.exists() {
        create(&config.node.data_dir, &path).map_err(|source| DirectoryError::Io { path: path.clone(), source })?;
        tracing::info!(path = %path.display(), "generated the cluster secret");
    }

    Ok(config.read_generated_secret()?)
}

fn create(directory: &Path, path: &Path) -> io::Result<()> {
    let secret = hex::encode(rand::random::<[u8; SECRET_BYTES]>());

    // Only its owner can read a temporary file.
    let mut file = NamedTempFile::new_in(directory)?;
    writeln!(file, "{secret}")?;
    file.as_file().sync_all()?;

    file.persist(path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_config::Secret;
    use std::os::unix::fs::PermissionsExt as _;

    fn config_in(directory: &Path) -> Config {
        let mut config = Config::default();
        config.node.data_dir = directory.to_owned();
        config
    }

    fn secret_in(directory: &Path) -> Secret {
        let mut config = config_in(directory);
        load_or_create(&mut config).unwrap();
        config.cluster.secret.unwrap()
    }

    #[test]
    fn each_directory_keeps_its_own_private_secret() {
        let [one, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let secret = secret_in(one.path());

        assert_eq!(secret_in(one.path()), secret);
        assert_ne!(secret_in(other.path()), secret);

        let metadata = config_in(one.path()).generated_secret_file().metadata().unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_configured_secret_replaces_the_generated_one() {
        let directory = tempfile::tempdir().unwrap();
        secret_in(directory.path());

        let mut config = config_in(directory.path());
        config.cluster.secret = Some(Secret::new("configured"));
        load_or_create(&mut config).unwrap();

        assert_eq!(config.cluster.secrets().collect::<Vec<_>>(), ["configured"]);
    }

    #[test]
    fn an_empty_file_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config_in(directory.path());
        std::fs::write(config.generated_secret_file(), "").unwrap();

        let error = load_or_create(&mut config).unwrap_err().to_string();
        assert!(error.contains("cluster-secret"), "{error}");
    }
}
