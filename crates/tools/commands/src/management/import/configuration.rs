//! Writes the translated configuration, or merges it into an existing file.

use crate::partial_file::PartialFile;
use rollcall_terminal::{failure::Failure, output};
use rollcall_text_files::decode_text;
use std::{
    fs::{self, File, Metadata, Permissions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
    path::Path,
};
use toml::{Table, Value};

const GROUP_READABLE_MODE: u32 = 0o640;
/// The permissions of a directory that only its owner and its group can enter, such as the package's `/etc/rollcall`.
const GROUP_DIRECTORY_MODE: u32 = 0o750;
/// Keys that a merge removes unless the import sets them, because they would admit clients that Mosquitto rejects.
const REPLACED_KEYS: [(&str, &[&str]); 2] = [
    ("listeners", &["mqtts", "ws", "wss"]),
    ("auth", &["anonymous", "anonymous_outside_loopback", "anonymous_unknown_users"]),
];

pub(super) fn write(path: &Path, translated: &str, replace: bool) -> Result<(), Failure> {
    let name = path.display();
    let unreadable = |error| Failure::io(format_args!("cannot read {name}"), &error);
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return save(path, translated.as_bytes(), None),
        bytes => bytes.map_err(unreadable)?,
    };

    // The parser's message would quote the line, which may hold a secret.
    let stored = decode_text(&bytes).ok().and_then(|text| text.parse::<Table>().ok());
    let stored =
        stored.ok_or_else(|| Failure::new(format!("{name} is not valid TOML; see `rollcall config check`")))?;
    let translated = translated.parse().map_err(|error| Failure::new(format!("invalid translation: {error}")))?;
    let merged = merge(stored.clone(), translated);
    if merged == stored {
        return Ok(());
    }

    if !replace {
        return Err(Failure::new(format!(
            "{name} exists; choose another file, or use --replace to set the imported keys in it and keep the others"
        )));
    }

    let original = fs::metadata(path).map_err(unreadable)?;
    let backup = path.with_added_extension("before-import");
    commit(&backup, &bytes, Some(&original))?;
    output::print_stderr(format_args!("the previous content, with its comments, is in {}", backup.display()));
    save(path, merged.to_string().as_bytes(), Some(&original))
}

fn merge(mut stored: Table, translated: Table) -> Table {
    for (section, keys) in REPLACED_KEYS {
        if let Some(Value::Table(section)) = stored.get_mut(section) {
            section.retain(|key, _| !keys.contains(&key));
        }
    }

    for (name, section) in translated {
        match (stored.get_mut(&name), section) {
            (Some(Value::Table(kept)), Value::Table(section)) => kept.extend(section),
            (_, section) => drop(stored.insert(name, section)),
        }
    }

    stored
}

fn save(path: &Path, bytes: &[u8], original: Option<&Metadata>) -> Result<(), Failure> {
    commit(path, bytes, original)?;
    output::print_stderr(format_args!("wrote {}; it takes effect when a node starts with it", path.display()));
    Ok(())
}

/// The file gets the owner and the mode of `original`, which may hold secrets.
fn commit(path: &Path, bytes: &[u8], original: Option<&Metadata>) -> Result<(), Failure> {
    PartialFile::create_beside(path)?.write_and_commit(|file| {
        let permitted = match original {
            Some(original) => fchown(&*file, Some(original.uid()), Some(original.gid()))
                .and_then(|()| file.set_permissions(original.permissions())),
            None => share_with_directory_group(file, path),
        };

        permitted
            .and_then(|()| file.write_all(bytes))
            .map_err(|error| Failure::io(format_args!("cannot write {}", path.display()), &error))
    })?;

    Ok(())
}

/// A node reads the files that root puts into its configuration directory through that directory's group.
fn share_with_directory_group(file: &File, path: &Path) -> io::Result<()> {
    let directory = fs::metadata(path.with_file_name("."))?;
    let is_for_service = directory.uid() == 0 && directory.mode() & 0o777 == GROUP_DIRECTORY_MODE;
    if !is_for_service {
        return Ok(());
    }

    fchown(file, None, Some(directory.gid()))?;
    file.set_permissions(Permissions::from_mode(GROUP_READABLE_MODE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_is_private_except_to_the_group_of_a_service_directory() {
        let folder = tempfile::tempdir().unwrap();
        let is_root = folder.path().metadata().unwrap().uid() == 0;
        for (directory_mode, expected) in [(0o755, 0o600), (0o750, if is_root { 0o640 } else { 0o600 })] {
            fs::set_permissions(&folder, Permissions::from_mode(directory_mode)).unwrap();
            let path = folder.path().join(format!("{directory_mode:o}.toml"));
            write(&path, "[auth]\n", false).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, expected);
        }
    }

    #[test]
    fn a_merge_keeps_the_data_directory_the_administrator_and_the_file_mode() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("rollcall.toml");
        let kept = "[node]\ndata_dir = \"/data\"\n[[auth.bootstrap_users]]\nusername = \"admin\"\n";
        let before = format!("{kept}[auth]\nanonymous = true\n[listeners]\nmqtt = \"old\"\nadmin = \"own\"\n");
        fs::write(&path, &before).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();

        let translated = "[listeners]\nmqtt = \"new\"\n[auth]\nfilter_at_delivery = true\n";
        assert!(write(&path, translated, false).is_err());

        write(&path, translated, true).unwrap();
        write(&path, translated, false).unwrap();

        let after = format!("{kept}[auth]\nfilter_at_delivery = true\n[listeners]\nmqtt = \"new\"\nadmin = \"own\"\n");
        assert_eq!(fs::read_to_string(&path).unwrap().parse::<Table>(), after.parse());
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_to_string(folder.path().join("rollcall.toml.before-import")).unwrap(), before);
    }
}
