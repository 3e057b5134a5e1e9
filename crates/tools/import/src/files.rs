//! The files that an import reads, as decoded text with line numbers.

use crate::Location;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

const ARCHIVE_HINT: &str = "this is a compressed archive. An EMQX 5 export stores its users in Erlang's \
    binary format, which cannot be imported. Write them to a CSV file with the columns user_id, password_hash, salt \
    and is_superuser; the page \"Coming from EMQX\" has the `emqx eval` command for that";

/// Access to the file system. An error states the cause, without the path.
pub trait Files {
    fn read(&self, path: &Path) -> Result<Vec<u8>, String>;
    /// Returns the paths of a directory's entries, in any order.
    fn list(&self, directory: &Path) -> Result<Vec<PathBuf>, String>;
}

/// A decoded file. No `Debug`, because it may hold passwords.
pub struct TextFile {
    name: Arc<str>,
    /// Every line ends in LF.
    pub(crate) text: String,
}

impl TextFile {
    /// Reads a file in any encoding and with any line ending. The error names the file.
    pub fn read(files: &dyn Files, path: &Path) -> Result<TextFile, String> {
        let name = path.display().to_string();
        let bytes = files.read(path).map_err(|why| format!("cannot read {name}: {why}"))?;
        let text = match bytes.as_slice() {
            [0x1F, 0x8B, ..] => Err(ARCHIVE_HINT.to_owned()),
            [b'P', b'K', 3, 4, ..] | [0xD0, 0xCF, 0x11, 0xE0, ..] => {
                Err("this is a spreadsheet or a ZIP archive; save it as CSV, or unpack it".to_owned())
            }
            _ => rollcall_text_files::decode_text(&bytes).map_err(|error| error.to_string()),
        };

        let text = text.map_err(|why| format!("{name}: {why}"))?;
        Ok(TextFile { name: name.into(), text: text.replace("\r\n", "\n").replace('\r', "\n") })
    }

    /// Returns the location of a 1-based line.
    pub(crate) fn at(&self, line: usize) -> Location {
        Location { file: Arc::clone(&self.name), line: Some(line) }
    }

    pub(crate) fn whole(&self) -> Location {
        Location { file: Arc::clone(&self.name), line: None }
    }

    /// Returns the trimmed lines that are neither empty nor comments.
    pub(crate) fn statements(&self) -> impl Iterator<Item = (Location, &str)> {
        let lines = (1..).zip(self.text.lines().map(str::trim_ascii));
        lines
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
            .map(|(number, line)| (self.at(number), line))
    }
}

/// Splits off the first word. Both parts are trimmed.
pub(crate) fn first_word(text: &str) -> (&str, &str) {
    text.split_once([' ', '\t']).map_or((text, ""), |(word, rest)| (word, rest.trim_ascii()))
}

/// Names a character that word processors insert and that looks like ordinary syntax.
pub(crate) fn lookalike_hint(text: &str) -> &'static str {
    if text.contains(['\u{a0}', '\u{202f}']) {
        "; the line contains a no-break space, so replace it with a space"
    } else if text.contains(['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) {
        "; the line contains curly quotes, so replace them with straight ones"
    } else {
        ""
    }
}
