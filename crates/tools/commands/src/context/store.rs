//! Reads and writes the file that holds the saved contexts.

use crate::{partial_file::PartialFile, port::Port};
use rollcall_terminal::{failure::Failure, output};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    env,
    fs::{DirBuilder, File},
    io::{Read, Write},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

const FILE_BYTES_MAX: u64 = 1 << 20;
const DIRECTORY_MODE: u32 = 0o700;
/// The permission bits of the group and of other users.
const SHARED_MODE_BITS: u32 = 0o077;

/// The addresses of one cluster and the credentials for them. It has no `Debug`, because it holds secrets.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Context {
    pub(super) admin_url: Option<String>,
    pub(super) data_url: Option<String>,
    pub(super) mqtt_url: Option<String>,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) token: Option<String>,
    /// An absolute path.
    pub(super) ca_file: Option<String>,
}

impl Context {
    pub(super) fn has_url(&self, port: Port, url: &str) -> bool {
        self.url(port).is_some_and(|own| own.trim_end_matches('/') == url.trim_end_matches('/'))
    }

    pub(super) fn url(&self, port: Port) -> Option<&str> {
        match port {
            Port::Admin => self.admin_url.as_deref(),
            Port::Data => self.data_url.as_deref(),
            Port::Mqtt => self.mqtt_url.as_deref(),
        }
    }
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Store {
    pub(super) current: Option<String>,
    #[serde(default)]
    pub(super) contexts: BTreeMap<String, Context>,
}

/// Returns the file's path, or `None` if the user has no configuration directory.
pub(super) fn path() -> Option<PathBuf> {
    let directory = |name: &str| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?;
    Some(base.join("rollcall").join("contexts.toml"))
}

impl Store {
    /// Reads the user's file. Without one, the store is empty.
    pub(super) fn load() -> Result<Store, Failure> {
        path().filter(|path| path.exists()).map_or_else(|| Ok(Store::default()), |path| Store::read(&path))
    }

    pub(super) fn read(path: &Path) -> Result<Store, Failure> {
        let name = path.display();
        let failed = |error| Failure::io(format_args!("cannot read {name}"), &error);
        let file = File::open(path).map_err(failed)?;
        if file.metadata().map_err(failed)?.permissions().mode() & SHARED_MODE_BITS != 0 {
            output::print_stderr(format_args!("warning: other users have access to {name}; run `chmod 600` on it"));
        }

        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
        Store::parse(&bytes).map_err(|why| Failure::new(format!("{name}: {why}; correct or delete the file")))
    }

    fn parse(bytes: &[u8]) -> Result<Store, String> {
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("larger than {FILE_BYTES_MAX} bytes"));
        }

        let text = rollcall_text_files::decode_text(bytes).map_err(|error| error.to_string())?;

        // The parser's own report quotes the line, and a type error quotes the value. Either may be a secret.
        toml::from_str(&text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
            match error.message() {
                why if why.starts_with("invalid type") || why.starts_with("invalid value") => {
                    format!("line {line}: the value has the wrong type (text needs double quotes)")
                }
                why => format!("line {line}: {why}"),
            }
        })
    }

    pub(super) fn save(&self) -> Result<(), Failure> {
        let path = path().ok_or_else(|| Failure::new("cannot save a context: set HOME or XDG_CONFIG_HOME"))?;
        self.write(&path)
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), Failure> {
        let failed = |error| Failure::io(format_args!("cannot write {}", path.display()), &error);
        let text = toml::to_string(self).map_err(|error| format!("cannot encode the contexts: {error}"))?;
        if let Some(directory) = path.parent() {
            DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(directory).map_err(failed)?;
        }
        PartialFile::create_beside(path)?.write_and_commit(|file| file.write_all(text.as_bytes()).map_err(failed))
    }

    pub(super) fn get(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            Failure::new(format!(
                "there is no context {name:?}; see `rollcall context list`, and select one with `rollcall context use`"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_a_byte_order_mark_and_crlf_is_read() {
        let store = Store::parse("\u{feff}current = \"a\"\r\n[contexts.a]\r\nuser = \"u\"\r\n".as_bytes()).unwrap();
        assert_eq!((store.current.as_deref(), store.get("a").unwrap().user.as_deref()), (Some("a"), Some("u")));
    }

    #[test]
    fn an_error_names_the_line_and_never_the_secret() {
        for line in ["password = 987654", "password = x987654", "password = \"987654", "pasword = \"987654\""] {
            let why = Store::parse(format!("[contexts.a]\n{line}").as_bytes()).err().unwrap();
            assert!(why.starts_with("line 2: ") && !why.contains("987654"), "{line}: {why}");
        }
    }

    #[test]
    fn a_written_file_is_private_and_reads_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rollcall/contexts.toml");
        let context = Context { password: Some("a\"\\\n".to_owned()), ..Context::default() };
        Store { current: None, contexts: [("a.b".to_owned(), context)].into() }.write(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Store::read(&path).unwrap().get("a.b").unwrap().password.as_deref(), Some("a\"\\\n"));
    }
}
