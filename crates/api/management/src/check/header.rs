//! Writes findings into a response header, as JSON in printable ASCII.

use actix_http::{
    Response,
    header::{HeaderName, HeaderValue},
};
use rollcall_api_model::{ChangeFinding, FINDINGS_HEADER};
use serde_json::json;

/// By default, nginx rejects a response whose headers exceed 4 KiB.
const FINDINGS_BYTES_MAX: usize = 3_000;

pub(crate) fn attach<B>(response: &mut Response<B>, findings: &[ChangeFinding]) {
    if !findings.is_empty()
        && let Ok(value) = HeaderValue::from_str(&encode(findings))
    {
        response.headers_mut().insert(HeaderName::from_static(FINDINGS_HEADER), value);
    }
}

fn encode(findings: &[ChangeFinding]) -> String {
    let mut items = Vec::new();
    let mut bytes = 0;
    for item in findings.iter().map(to_ascii) {
        bytes += item.len() + 1;
        if bytes > FINDINGS_BYTES_MAX {
            break;
        }
        items.push(item);
    }

    if let rest @ [next, ..] = &findings[items.len()..] {
        let more = ChangeFinding::note("more_findings", "", "", format!("further findings: {}", rest.len()));
        items.push(to_ascii(&ChangeFinding { severity: next.severity.clone(), ..more }));
    }

    format!("[{}]", items.join(","))
}

fn to_ascii(finding: &ChangeFinding) -> String {
    let mut text = String::new();
    for unit in json!(finding).to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => text.push(byte.into()),
            _ => text += &format!("\\u{unit:04x}"),
        }
    }

    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn any_text_survives_and_a_long_list_ends_with_the_number_left_out() {
        let finding = ChangeFinding::warning("code", "users", "größe\u{1F600}\r\n\u{7f}", "\"");
        let text = encode(&vec![finding.clone(); 100]);
        assert!(text.len() < FINDINGS_BYTES_MAX + 200 && HeaderValue::from_str(&text).unwrap().to_str().is_ok());
        let mut read: Vec<ChangeFinding> = serde_json::from_str(&text).unwrap();
        assert_eq!(read.pop().unwrap().to_string(), format!("warning: further findings: {}", 100 - read.len()));
        assert_eq!(read[0], finding);
    }
}
