//! Files as people save them: text with a byte-order mark or in UTF-16, lists with the line ends of other systems, PEM that
//! was joined, indented or written by another tool. What cannot be understood is refused with its cause, never left out.
//!
//! Start with [`text()`]. What does not belong here: what a file means.

#![forbid(unsafe_code)]

mod lines;
mod pem;
mod secret;
mod text;

pub use lines::lines;
pub use pem::{Pem, PemError};
pub use secret::read_secret_file;
pub use text::{NotText, text};
