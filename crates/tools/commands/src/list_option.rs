//! Parses the items of an option that takes a list, so that `a, b` equals `a,b`.

use std::convert::Infallible;

pub(crate) fn item(text: &str) -> Result<String, Infallible> {
    Ok(rollcall_text_files::trim_item(text).to_owned())
}
