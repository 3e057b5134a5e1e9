//! Parses SCRAM client messages (RFC 5802, 7). Messages that violate the grammar are rejected.

use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_cluster::SCRAM_KEY_BYTES;

/// The maximum length of a client nonce.
const NONCE_BYTES_MAX: usize = 256;

/// The client-first message: `n,,n=user,r=nonce`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientFirst {
    /// The GS2 header: `n,,` or `y,,`, with the authorization identity if the client sent one.
    pub(super) gs2_header: String,
    pub(super) username: String,
    pub(super) nonce: String,
    /// The message without the GS2 header (`client-first-message-bare`).
    pub(super) bare: String,
}

/// The client-final message: `c=biws,r=nonce,p=proof`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientFinal {
    pub(super) gs2_header: Vec<u8>,
    pub(super) nonce: String,
    pub(super) proof: [u8; SCRAM_KEY_BYTES],
    pub(super) without_proof: String,
}

impl ClientFirst {
    /// Returns `None` if the message is malformed, requests channel binding, or asks to act as another user.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (flag, rest) = text.split_once(',')?;
        if !matches!(flag, "n" | "y") {
            return None;
        }

        let (identity, bare) = rest.split_once(',')?;
        let mut parts = bare.split(',');
        let username = unescape_name(parts.next()?.strip_prefix("n=")?)?;
        let nonce = parts.next()?.strip_prefix("r=").filter(|nonce| is_nonce(nonce))?;

        let for_itself = identity.is_empty()
            || identity.strip_prefix("a=").and_then(unescape_name).is_some_and(|identity| identity == username);
        if !for_itself || username.is_empty() {
            return None;
        }

        Some(ClientFirst {
            gs2_header: format!("{flag},{identity},"),
            username,
            nonce: nonce.to_owned(),
            bare: bare.to_owned(),
        })
    }
}

impl ClientFinal {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (without_proof, proof) = text.rsplit_once(",p=")?;
        let mut parts = without_proof.split(',');
        let gs2_header = STANDARD.decode(parts.next()?.strip_prefix("c=")?).ok()?;
        let nonce = parts.next()?.strip_prefix("r=")?.to_owned();
        let proof = STANDARD.decode(proof).ok()?.try_into().ok()?;
        Some(ClientFinal { gs2_header, nonce, proof, without_proof: without_proof.to_owned() })
    }
}

pub(super) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Returns true for a nonce of valid length that consists of printable ASCII without commas.
fn is_nonce(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= NONCE_BYTES_MAX
        && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

/// Decodes `=2C` to a comma and `=3D` to an equals sign. Any other `=` makes the name invalid.
fn unescape_name(text: &str) -> Option<String> {
    let mut parts = text.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        name.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        name.push_str(rest);
    }

    (!name.contains('\0')).then_some(name)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn client_first_messages_are_parsed_per_the_rfc() {
        let first = ClientFirst::parse("n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap();
        assert_eq!((first.username.as_str(), first.nonce.as_str()), ("user", "rOprNGfwEbeRWgbNEkqO"));
        assert_eq!((first.gs2_header.as_str(), first.bare.as_str()), ("n,,", "n=user,r=rOprNGfwEbeRWgbNEkqO"));

        let escaped = ClientFirst::parse("y,a=a=2Cb=3D,n=a=2Cb=3D,r=x,ext=1").unwrap();
        assert_eq!((escaped.username.as_str(), escaped.gs2_header.as_str()), ("a,b=", "y,a=a=2Cb=3D,"));

        for wrong in [
            "",
            "n",
            "n,,",
            "n,,n=user",
            "n,,r=x,n=user",
            "n,,n=,r=x",
            "n,,n=user,r=",
            "n,,n=us=er,r=x",
            "n,,n=us=2,r=x",
            "n,,m=1,n=user,r=x",
            "p=tls-unique,,n=user,r=x",
            "n,a=other,n=user,r=x",
            "n,,n=user,r=x\u{7f}",
        ] {
            assert_eq!(ClientFirst::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn last_messages_have_a_proof_of_the_right_length() {
        let last = ClientFinal::parse("c=biws,r=ab,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").unwrap();
        assert_eq!((last.gs2_header.as_slice(), last.nonce.as_str()), (&b"n,,"[..], "ab"));
        assert_eq!(last.without_proof, "c=biws,r=ab");
        for wrong in ["", "c=biws,r=ab", "c=biws,r=ab,p=AA==", "c=*,r=ab,p=AA==", "r=ab,c=biws,p=AA=="] {
            assert_eq!(ClientFinal::parse(wrong), None, "{wrong}");
        }
    }
}
