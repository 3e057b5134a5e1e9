//! Reads text files as different editors and tools write them: with a byte-order mark, in UTF-16, with any line ending,
//! or as concatenated or indented PEM. Invalid content causes an error and is never skipped.
//!
//! Start with [`decode_text`].

#![forbid(unsafe_code)]

mod lines;
mod list;
mod pem;
mod secret;
mod spreadsheet;
mod table;
mod text;

pub use lines::lines;
pub use list::{ParsedLine, parse_line, parse_list, split_list, trim_item};
pub use pem::{Pem, PemError, encode_pem};
pub use secret::{SecretFile, parse_secret, read_secret_file, secret_warning};
pub use spreadsheet::{is_date, is_spreadsheet_damage, spreadsheet_artifact};
pub use table::{Table, TableRow, column_key};
pub use text::{TextDecodeError, decode_text};
