//! Bytes as they were written once, in files of hexadecimal digits under `tests/bytes/`: read, and written where they
//! are missing. What they mean is told by the tests that use them. A file is only ever added: with `UPDATE_BYTES=1` a
//! missing one is written, and one that exists is never changed.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a failure here is the failure of a test")]

use serde::{Serialize, de::DeserializeOwned};
use std::{fmt::Debug, fmt::Write as _, fs, io::Write as _, path::Path};

/// Bytes on one line of a file.
const BYTES_PER_LINE: usize = 32;

/// Holds the values against a file: what is stored there decodes to them, and they are still encoded so.
pub fn hold<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, values: &[(&str, T)]) {
    hold_in(1, name, values);
}

/// As [`hold`], of a format version.
pub fn hold_in<T: Serialize + DeserializeOwned + PartialEq + Debug>(version: u8, name: &str, values: &[(&str, T)]) {
    let written: Vec<_> = values.iter().map(|(what, value)| (*what, encode(value))).collect();
    for ((what, value), bytes) in values.iter().zip(stored_in(version, name, &written)) {
        assert_eq!(&decode::<T>(&bytes), value, "{name}: {what} is read as something else");
        assert_eq!(hex(&encode(value)), hex(&bytes), "{name}: {what} is written in another way");
    }
}

/// As [`hold`], for a type of several variants: each must be among the values. A new one belongs to a new format
/// version, and so into a new folder.
pub fn hold_variants<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    name: &str,
    values: Vec<T>,
    describe: fn(&T) -> &'static str,
) {
    let numbers: std::collections::BTreeSet<u8> = values.iter().map(|value| encode(value)[0]).collect();
    assert!(numbers.iter().copied().eq(0..=*numbers.last().unwrap()), "{name}: only the variants {numbers:?}");
    let described: Vec<_> = values.into_iter().map(|value| (describe(&value), value)).collect();
    hold(name, &described);
}

/// As postcard writes it.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).unwrap()
}

/// From postcard, with no byte left over.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    let (value, rest) = postcard::take_from_bytes(bytes).unwrap();
    assert!(rest.is_empty(), "{} bytes are left over", rest.len());
    value
}

/// The bytes of a file, piece by piece. `present` is what this program writes: it goes into the file where there is
/// none, and it names the pieces.
#[allow(clippy::disallowed_methods, reason = "the switch of whoever runs the tests")]
pub fn stored_in(version: u8, name: &str, present: &[(impl AsRef<str>, Vec<u8>)]) -> Vec<Vec<u8>> {
    // Cargo runs tests in the folder of their package.
    let path = format!("tests/bytes/v{version}/{name}.hex");
    stored_at(Path::new(&path), present, std::env::var_os("UPDATE_BYTES").is_some_and(|value| value == "1"))
}

/// Returns the pieces of a file whose bytes are only read today.
pub fn read_stored(version: u8, name: &str) -> Vec<Vec<u8>> {
    let text = fs::read_to_string(format!("tests/bytes/v{version}/{name}.hex")).unwrap();

    parse(&text).into_iter().map(|(_, bytes)| bytes).collect()
}

fn stored_at(path: &Path, present: &[(impl AsRef<str>, Vec<u8>)], update: bool) -> Vec<Vec<u8>> {
    if !path.exists() {
        assert!(update, "{} is missing; UPDATE_BYTES=1 writes it", path.display());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::File::create_new(path).unwrap().write_all(print(present).as_bytes()).unwrap();
    }

    let pieces = parse(&fs::read_to_string(path).unwrap());
    let same = pieces.iter().map(|(what, _)| what.as_str()).eq(present.iter().map(|(what, _)| what.as_ref()));
    assert!(same, "{} holds other pieces; files are added, never changed", path.display());

    pieces.into_iter().map(|(_, bytes)| bytes).collect()
}

/// As [`stored_in`] of format version 1.
pub fn stored(name: &str, present: &[(impl AsRef<str>, Vec<u8>)]) -> Vec<Vec<u8>> {
    stored_in(1, name, present)
}

fn print(pieces: &[(impl AsRef<str>, Vec<u8>)]) -> String {
    let mut text = String::new();
    for (what, bytes) in pieces {
        writeln!(text, "# {}", what.as_ref()).unwrap();
        bytes.chunks(BYTES_PER_LINE).for_each(|line| writeln!(text, "{}", hex(line)).unwrap());
    }
    text
}

fn parse(text: &str) -> Vec<(String, Vec<u8>)> {
    let mut pieces: Vec<(String, Vec<u8>)> = Vec::new();
    for line in text.lines() {
        if let Some(what) = line.strip_prefix("# ") {
            pieces.push((what.to_owned(), Vec::new()));
        } else {
            let bytes = (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap());
            pieces.last_mut().unwrap().1.extend(bytes);
        }
    }

    pieces
}

/// Two digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

#[test]
fn a_missing_file_is_written_once_and_then_never_changed() {
    let folder = tempfile::tempdir().unwrap();
    let first = [("a piece", (0..40).collect::<Vec<u8>>()), ("nothing", Vec::new())];
    let missing = std::panic::catch_unwind(|| stored_at(&folder.path().join("new.hex"), &first, false));
    assert!(missing.unwrap_err().downcast_ref::<String>().unwrap().contains("UPDATE_BYTES=1 writes it"));
    assert_eq!(stored_at(&folder.path().join("new.hex"), &first, true), [first[0].1.clone(), Vec::new()]);
    let other = [("a piece", vec![1]), ("nothing", vec![2])];
    assert_eq!(stored_at(&folder.path().join("new.hex"), &other, true), [first[0].1.clone(), Vec::new()]);
}
