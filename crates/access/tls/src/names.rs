//! Compares distinguished names as RFC 5280, 7.1 does: regardless of string type, case and insignificant spaces.

use encoding_rs::UTF_16BE;
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use x509_parser::{
    asn1_rs::Tag,
    prelude::{AttributeTypeAndValue, X509Name},
};

/// A hash that is the same for all encodings of a name.
pub(crate) type NameId = [u8; 32];

pub(crate) fn name_id(name: &X509Name<'_>) -> NameId {
    let mut hash = Sha256::new();

    for part in name.iter_rdn() {
        // The attributes within one part are a set.
        let mut attributes: Vec<[u8; 32]> = part.iter().map(attribute_id).collect();
        attributes.sort_unstable();

        hash.update(Sha256::digest(attributes.as_flattened()));
    }

    hash.finalize().into()
}

fn attribute_id(attribute: &AttributeTypeAndValue<'_>) -> [u8; 32] {
    let oid = attribute.attr_type().as_bytes();
    let mut hash = Sha256::new();
    hash.update(oid.len().to_be_bytes());
    hash.update(oid);

    if let Some(text) = attribute_text(attribute) {
        hash.update(b"text");
        hash.update(prepare(&text));
    } else {
        hash.update(attribute.attr_value().tag().0.to_be_bytes());
        hash.update(attribute.as_slice());
    }

    hash.finalize().into()
}

/// Decodes any of the string types that a name may use.
pub(crate) fn attribute_text<'a>(attribute: &AttributeTypeAndValue<'a>) -> Option<Cow<'a, str>> {
    let bytes = attribute.as_slice();

    match attribute.attr_value().tag() {
        // CAs use this type for Latin-1.
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            Some(UTF_16BE.decode_without_bom_handling_and_without_replacement(bytes)?.into_owned().into())
        }
        Tag::UniversalString => {
            let (units, []) = bytes.as_chunks::<4>() else { return None };

            units.iter().copied().map(u32::from_be_bytes).map(char::from_u32).collect()
        }
        _ => attribute.as_str().ok().map(Cow::Borrowed),
    }
}

/// Applies the string preparation of RFC 4518.
pub(crate) fn prepare(text: &str) -> String {
    let folded = fold(text).unwrap_or_else(|| text.to_lowercase());

    folded.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns `None` for printable ASCII, which needs no tables, and for characters that the tables lack.
fn fold(text: &str) -> Option<String> {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return None;
    }

    // The library either folds the case or normalizes.
    let folded = stringprep::x520prep(text, true).ok()?;

    stringprep::x520prep(&folded, false).ok().map(Cow::into_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use x509_parser::prelude::FromDer as _;

    const UTF8: u8 = 12;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const UNIVERSAL: u8 = 28;
    const BMP: u8 = 30;

    fn der(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, u8::try_from(content.len()).unwrap()], content].concat()
    }

    /// `kind` is the last number of the attribute's OID.
    fn attribute(kind: u8, tag: u8, value: &[u8]) -> Vec<u8> {
        der(0x30, &[der(6, &[0x55, 4, kind]), der(tag, value)].concat())
    }

    fn id(parts: &[Vec<u8>]) -> NameId {
        let sets: Vec<u8> = parts.iter().flat_map(|part| der(0x31, part)).collect();

        name_id(&X509Name::from_der(&der(0x30, &sets)).unwrap().1)
    }

    #[test]
    fn string_type_case_spaces_and_composition_do_not_matter() {
        let common_name = |tag, value: &[u8]| id(&[attribute(3, tag, value)]);
        assert_eq!(common_name(PRINTABLE, b" Device  CA "), common_name(UTF8, b"device ca"));
        assert_ne!(common_name(UTF8, b"deviceca"), common_name(UTF8, b"device ca"));

        let expected = common_name(UTF8, "äb".as_bytes());
        assert_eq!(common_name(UTF8, "A\u{308}B".as_bytes()), expected);
        assert_eq!(common_name(TELETEX, b"\xc4b"), expected);
        assert_eq!(common_name(BMP, b"\0\xe4\0B"), expected);
        assert_eq!(common_name(UNIVERSAL, b"\0\0\0\xe4\0\0\0b"), expected);
        assert_ne!(common_name(BMP, b"\0\xe4\0B\0"), expected);
        assert_ne!(common_name(UTF8, b"ab"), expected);
    }

    #[test]
    fn order_matters_between_parts_and_not_within_one() {
        let name = attribute(3, UTF8, b"a");
        let unit = attribute(11, UTF8, b"a");
        let together = id(&[[name.clone(), unit.clone()].concat()]);
        let apart = id(&[name.clone(), unit.clone()]);

        assert_eq!(together, id(&[[unit.clone(), name.clone()].concat()]));
        assert_ne!(apart, together);
        assert_ne!(apart, id(&[unit, name]));
    }
}
