//! String templates whose `${…}` placeholders are replaced with values from the connecting client.

use rollcall_contracts::PresentedCredentials;
use rollcall_expression as expression;
use std::borrow::Cow;

/// A syntax error in a template.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TemplateError {
    /// A `${` has no closing `}`. The message omits the template, because it may contain a secret.
    #[error("a ${{ is not closed")]
    Unclosed,
    /// The placeholder name is unknown.
    #[error(
        "${{{0}}} is not a valid placeholder; use one of ${{ClientId}}, ${{Username}}, ${{Password}}, \
         ${{PeerHost}}, ${{Certificate.CommonName}} or ${{Certificate.SerialNumber}}"
    )]
    Unknown(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Field {
    ClientId,
    Username,
    Password,
    PeerHost,
    CommonName,
    SerialNumber,
}

/// A string with `${…}` placeholders.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template(expression::Template<Field>);

impl Template {
    /// Parses a template. Everything outside `${…}` is literal text.
    ///
    /// # Errors
    /// Fails if a placeholder is unclosed or unknown.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        expression::Template::parse(text, field).map(Template).map_err(|error| match error {
            expression::TemplateError::Unclosed { .. } => TemplateError::Unclosed,
            expression::TemplateError::Unknown { name, .. } => TemplateError::Unknown(name),
        })
    }

    /// Returns true if the template contains `${Username}`.
    pub(crate) fn uses_username(&self) -> bool {
        self.0.variables().any(|field| *field == Field::Username)
    }

    /// Returns the text before the first placeholder.
    pub(crate) fn literal_prefix(&self) -> &str {
        self.0.literal_prefix()
    }

    /// Returns true if the template has no placeholders.
    pub(crate) fn is_literal(&self) -> bool {
        self.0.variables().next().is_none()
    }

    /// Renders the template for a client. Returns `None` if a needed value is missing or is a password that is not
    /// UTF-8.
    pub(crate) fn render(&self, presented: &PresentedCredentials<'_>) -> Option<String> {
        self.render_with(presented, str::to_owned)
    }

    /// Renders the template and applies an encoding function to each substituted value.
    pub(crate) fn render_with(
        &self,
        presented: &PresentedCredentials<'_>,
        written: impl Fn(&str) -> String,
    ) -> Option<String> {
        self.0.render(|field| value(*field, presented).map(|value| written(&value)))
    }
}

fn field(name: &str) -> Option<Field> {
    Some(match name {
        "ClientId" | "clientId" | "clientid" => Field::ClientId,
        "Username" | "username" => Field::Username,
        "Password" | "password" => Field::Password,
        "PeerHost" | "peerhost" => Field::PeerHost,
        "Certificate.CommonName" => Field::CommonName,
        "Certificate.SerialNumber" => Field::SerialNumber,
        _ => return None,
    })
}

fn value<'p>(field: Field, presented: &'p PresentedCredentials<'_>) -> Option<Cow<'p, str>> {
    let certificate = presented.certificate;
    match field {
        Field::ClientId => Some(presented.client_id.into()),
        Field::Username => presented.username.map(Cow::from),
        Field::Password => std::str::from_utf8(presented.password?).ok().map(Cow::from),
        Field::PeerHost => Some(presented.source.to_canonical().to_string().into()),
        Field::CommonName => certificate?.fields.common_name.as_deref().map(Cow::from),
        Field::SerialNumber => Some(certificate?.serial.as_str().into()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::net::IpAddr;

    #[test]
    fn placeholders_are_substituted_and_other_text_is_literal() {
        let presented = PresentedCredentials {
            client_id: "c-1",
            username: Some("ada"),
            password: Some(b"s3cret"),
            source: IpAddr::from([192, 0, 2, 1]),
            certificate: None,
            user_properties: &[],
            rejection: None,
        };

        for (text, expected) in [
            ("", Some("")),
            ("plain $ { }", Some("plain $ { }")),
            ("${ClientId}", Some("c-1")),
            ("a/${clientid}/${Username}-${username}", Some("a/c-1/ada-ada")),
            ("${Password}@${PeerHost}", Some("s3cret@192.0.2.1")),
            ("${Certificate.CommonName}", None),
        ] {
            assert_eq!(Template::parse(text).unwrap().render(&presented).as_deref(), expected, "{text}");
        }

        let nameless = PresentedCredentials { username: None, password: Some(b"\xff"), ..presented };
        for text in ["${Username}", "x${Password}"] {
            assert_eq!(Template::parse(text).unwrap().render(&nameless), None, "{text}");
        }
    }

    #[test]
    fn an_unknown_placeholder_error_lists_the_valid_ones() {
        assert_eq!(Template::parse("a${ClientId"), Err(TemplateError::Unclosed));
        let error = Template::parse("${user}").unwrap_err();
        assert!(error.to_string().contains("${user} is not a valid placeholder; use one of ${ClientId}"), "{error}");
    }
}
