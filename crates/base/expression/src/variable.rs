//! The variables (`${…}`) of patterns and templates that take their values from a client.

use serde::{Deserialize, Serialize};

/// The largest substring offset. MQTT strings are never longer, so a larger offset could not match.
const OFFSET_MAX: u32 = 65_535;

/// A field of the client, or a substring of that field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Variable {
    field: Field,
    /// The start offset in characters.
    from: u32,
    /// The exclusive end offset in characters. `None` means the end of the value.
    to: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Field {
    ClientId,
    Username,
    CommonName,
    Country,
    Organization,
    OrganizationalUnit,
    State,
    SerialNumber,
}

/// The subject fields of a client's verified certificate, used for the `${Certificate.Subject.…}` variables.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct CertificateFields {
    /// The subject's common name (`CN`).
    pub common_name: Option<Box<str>>,
    /// The subject's country (`C`).
    pub country: Option<Box<str>>,
    /// The subject's organization (`O`).
    pub organization: Option<Box<str>>,
    /// The subject's organizational unit (`OU`).
    pub organizational_unit: Option<Box<str>>,
    /// The subject's state or province (`ST`).
    pub state: Option<Box<str>>,
    /// The subject's `serialNumber` attribute, which is not the certificate's serial number.
    pub serial_number: Option<Box<str>>,
}

/// Takes the place of the serial number if only the common name is known. A flag would change the encoding of stored
/// sessions.
const NAME_ONLY_MARKER: &str = "\0";

impl CertificateFields {
    /// Describes a certificate whose other fields are unknown, because a proxy has verified it.
    #[must_use]
    pub fn name_only(common_name: &str) -> Self {
        CertificateFields {
            common_name: Some(common_name.into()),
            serial_number: Some(NAME_ONLY_MARKER.into()),
            ..CertificateFields::default()
        }
    }

    #[must_use]
    pub fn is_name_only(&self) -> bool {
        self.serial_number.as_deref() == Some(NAME_ONLY_MARKER)
    }
}

/// The values of the variables for one client.
#[derive(Clone, Copy, Debug)]
pub struct ClientInfo<'a> {
    pub client_id: &'a str,
    /// Empty for an anonymous client.
    pub username: &'a str,
    pub certificate: Option<&'a CertificateFields>,
}

impl Variable {
    /// Parses the text between the braces, such as `ClientId`, `Username.substring(4)` or
    /// `Certificate.Subject.CommonName`.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, from, to) = match text.split_once(".substring(") {
            None => (text, 0, None),
            Some((name, arguments)) => {
                let arguments = arguments.strip_suffix(')')?;
                let (from, to) = match arguments.split_once(',') {
                    None => (arguments, None),
                    Some((from, to)) => (from, Some(parse_offset(to.trim())?)),
                };
                (name, parse_offset(from.trim())?, to)
            }
        };

        if to.is_some_and(|to| to < from) {
            return None;
        }

        let field = match name {
            "ClientId" | "clientId" | "clientid" => Field::ClientId,
            "Username" | "username" => Field::Username,
            _ => match name.strip_prefix("Certificate.Subject.")? {
                "CommonName" => Field::CommonName,
                "Country" => Field::Country,
                "Organization" => Field::Organization,
                "OrganizationalUnit" => Field::OrganizationalUnit,
                "State" => Field::State,
                "SerialNumber" => Field::SerialNumber,
                _ => return None,
            },
        };

        Some(Variable { field, from, to })
    }

    pub(crate) fn uses_client_id(self) -> bool {
        self.field == Field::ClientId
    }

    pub(crate) fn is_whole_client_id(self) -> bool {
        self == Variable { field: Field::ClientId, from: 0, to: None }
    }

    pub(crate) fn is_whole_username(self) -> bool {
        self == Variable { field: Field::Username, from: 0, to: None }
    }
}

fn parse_offset(digits: &str) -> Option<u32> {
    let is_number = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    digits.parse().ok().filter(|number| is_number && *number <= OFFSET_MAX)
}

impl<'a> ClientInfo<'a> {
    /// Returns true if the client may have a value for the variable that the node cannot see.
    pub(crate) fn is_unknown(&self, variable: Variable) -> bool {
        !matches!(variable.field, Field::ClientId | Field::Username | Field::CommonName)
            && self.certificate.is_some_and(CertificateFields::is_name_only)
    }

    /// Returns the variable's value. Returns `None` if the client lacks the field or the substring is out of range.
    pub fn resolve(&self, variable: Variable) -> Option<&'a str> {
        let of_certificate = |field: fn(&CertificateFields) -> Option<&str>| self.certificate.and_then(field);
        let value = match variable.field {
            Field::ClientId => Some(self.client_id),
            Field::Username => Some(self.username),
            Field::CommonName => of_certificate(|fields| fields.common_name.as_deref()),
            Field::Country => of_certificate(|fields| fields.country.as_deref()),
            Field::Organization => of_certificate(|fields| fields.organization.as_deref()),
            Field::OrganizationalUnit => of_certificate(|fields| fields.organizational_unit.as_deref()),
            Field::State => of_certificate(|fields| fields.state.as_deref()),
            Field::SerialNumber => {
                of_certificate(|fields| fields.serial_number.as_deref().filter(|_| !fields.is_name_only()))
            }
        }?;

        let from = byte_offset(value, variable.from)?;
        let to = match variable.to {
            None => value.len(),
            Some(to) => byte_offset(value, to)?,
        };

        value.get(from..to)
    }
}

/// Converts a character offset to a byte offset. The end of the text is a valid offset.
fn byte_offset(text: &str, characters: u32) -> Option<usize> {
    let ends = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    ends.into_iter().nth(characters as usize)
}

pub const MOSQUITTO_VARIABLE_HINT: &str =
    "%u and %c are not variables here and match only themselves; write ${Username} and ${ClientId}";

/// Returns true if a pattern contains `%u` or `%c`. Percent-encoding (`caf%c3%a9`) and words (`%used`) are ignored.
#[must_use]
pub fn has_mosquitto_variable(pattern: &str) -> bool {
    let mut after_variable = pattern.split('%').skip(1).filter_map(|rest| rest.strip_prefix(['u', 'c']));
    after_variable.any(|rest| !rest.starts_with(|next: char| next.is_ascii_alphanumeric()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn value<'a>(text: &str, values: &ClientInfo<'a>) -> Option<&'a str> {
        values.resolve(Variable::parse(text).unwrap())
    }

    #[test]
    fn a_variable_is_a_field_or_a_part_of_it() {
        let certificate = CertificateFields { common_name: Some("VIN7".into()), ..CertificateFields::default() };
        let values = ClientInfo { client_id: "büs-42", username: "", certificate: Some(&certificate) };
        for (text, expected) in [
            ("ClientId", Some("büs-42")),
            ("clientid", Some("büs-42")),
            ("clientId.substring(4)", Some("42")),
            ("clientId.substring(0,3)", Some("büs")),
            ("ClientId.substring(1, 2)", Some("ü")),
            ("ClientId.substring(6)", Some("")),
            ("ClientId.substring(7)", None),
            ("ClientId.substring(4,7)", None),
            ("Username", Some("")),
            ("Certificate.Subject.CommonName", Some("VIN7")),
            ("Certificate.Subject.CommonName.substring(3)", Some("7")),
            ("Certificate.Subject.Country", None),
        ] {
            assert_eq!(value(text, &values), expected, "{text}");
        }

        let without = ClientInfo { certificate: None, ..values };
        assert_eq!(value("Certificate.Subject.CommonName", &without), None);
    }

    #[test]
    fn an_invalid_variable_is_rejected() {
        for text in [
            "",
            "clientID",
            "ClientId.substring()",
            "ClientId.substring(-1)",
            "ClientId.substring(+1)",
            "ClientId.substring(3,2)",
            "ClientId.substring(1",
            "ClientId.substring(99999999999)",
            "ClientId.upper()",
            "Certificate.Subject.commonName",
            "Certificate.CommonName",
        ] {
            assert_eq!(Variable::parse(text), None, "{text}");
        }
    }
}
