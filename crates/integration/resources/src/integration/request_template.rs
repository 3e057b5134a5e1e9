//! Substitutes variables in the URL and the header values of an HTTP sink.

use super::{HttpSinkSettings, RecordFields, Secret, redaction::split_origin, template::RecordTemplate};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use rollcall_expression::{Template, TemplatePart};
use std::fmt;

/// The limit for the substituted text of one request. Some servers close the connection on a longer request line or
/// header, which would look like an outage.
const SUBSTITUTED_BYTES_MAX: usize = 4_096;
const ESCAPED_IN_URL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Includes the characters that would end a quoted string, a list item or a parameter.
const ESCAPED_IN_HEADER: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%').add(b',').add(b';').add(b'\\');

/// The parts of an HTTP request that depend on its record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestParts {
    pub url: Secret,
    /// Only the headers that have variables.
    pub headers: Vec<(String, Secret)>,
}

#[derive(Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    Variable(RecordTemplate),
}

/// A text in which a `${…}` that is not a variable stays as it is, because it may be part of a token.
#[derive(Clone, PartialEq, Eq)]
struct LenientTemplate(Vec<Piece>);

impl LenientTemplate {
    fn parse(text: &str) -> Self {
        let Ok(template) = Template::parse(text, |name| Some(format!("${{{name}}}"))) else {
            return LenientTemplate(vec![Piece::Text(text.to_owned())]);
        };

        let piece = |part: &TemplatePart<String>| match part {
            TemplatePart::Text(text) => Piece::Text(text.to_string()),
            TemplatePart::Variable(text) => {
                RecordTemplate::parse("", text).map_or_else(|_| Piece::Text(text.clone()), Piece::Variable)
            }
        };

        LenientTemplate(template.parts().iter().map(piece).collect())
    }

    fn variables(&self) -> impl Iterator<Item = &RecordTemplate> {
        self.0.iter().filter_map(|piece| if let Piece::Variable(variable) = piece { Some(variable) } else { None })
    }

    fn is_literal(&self) -> bool {
        self.variables().next().is_none()
    }

    fn render(
        &self,
        fields: &RecordFields<'_>,
        escaped: &'static AsciiSet,
        remaining: &mut usize,
    ) -> Result<String, String> {
        let mut rendered = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => rendered.push_str(text),
                Piece::Variable(variable) => {
                    let (value, _) = variable.render(fields);
                    for chunk in percent_encode(&value, escaped) {
                        *remaining = remaining.checked_sub(chunk.len()).ok_or_else(|| {
                            format!("the variables in the sink's url and headers exceed {SUBSTITUTED_BYTES_MAX} bytes")
                        })?;
                        rendered.push_str(chunk);
                    }
                }
            }
        }

        Ok(rendered)
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct RequestTemplate {
    /// The scheme, host and port, which are never a template.
    origin: String,
    segments: Vec<LenientTemplate>,
    /// Empty, or starts with `?`.
    query: LenientTemplate,
    headers: Vec<(String, LenientTemplate)>,
}

impl fmt::Debug for RequestTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestTemplate").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl RequestTemplate {
    pub(super) fn parse(settings: &HttpSinkSettings) -> Self {
        let (origin, rest) = split_origin(&settings.url);
        let (path, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        let headers = settings.headers.iter().flatten();
        RequestTemplate {
            origin: origin.to_owned(),
            segments: path.split('/').skip(1).map(LenientTemplate::parse).collect(),
            query: LenientTemplate::parse(query),
            headers: headers.map(|(name, value)| (name.clone(), LenientTemplate::parse(&value.0))).collect(),
        }
    }

    fn templates(&self) -> impl Iterator<Item = (&'static str, &LenientTemplate)> {
        let url = self.segments.iter().chain([&self.query]).map(|template| ("url", template));
        url.chain(self.headers.iter().map(|(_, template)| ("headers", template)))
    }

    /// Returns each variable with the name of its field.
    pub(super) fn variables(&self) -> impl Iterator<Item = (&'static str, &RecordTemplate)> {
        self.templates().flat_map(|(field, template)| template.variables().map(move |variable| (field, variable)))
    }

    /// Returns the fields with a `${` that is sent as it is.
    pub(super) fn fields_with_unknown_variables(&self) -> Vec<&'static str> {
        let is_unknown = |piece: &Piece| matches!(piece, Piece::Text(text) if text.contains("${"));
        self.templates().filter(|(_, template)| template.0.iter().any(is_unknown)).map(|(field, _)| field).collect()
    }

    /// Fails with the reason if the record would select another path than the template describes.
    pub(super) fn render(&self, fields: &RecordFields<'_>) -> Result<RequestParts, String> {
        let mut url = self.origin.clone();
        let mut remaining = SUBSTITUTED_BYTES_MAX;
        for template in &self.segments {
            if let Some(name) = template.variables().find_map(|variable| variable.render(fields).1) {
                return Err(format!("${{{name}}} in the path of the sink's url has no value"));
            }

            let segment = template.render(fields, ESCAPED_IN_URL, &mut remaining)?;
            if !template.is_literal() && changes_directory(&segment) {
                return Err("a variable puts an empty segment, . or .. into the path of the sink's url".to_owned());
            }

            url.extend(["/", segment.as_str()]);
        }

        url.push_str(&self.query.render(fields, ESCAPED_IN_URL, &mut remaining)?);
        let mut headers = Vec::new();
        for (name, template) in self.headers.iter().filter(|(_, template)| !template.is_literal()) {
            headers.push((name.clone(), Secret(template.render(fields, ESCAPED_IN_HEADER, &mut remaining)?)));
        }

        Ok(RequestParts { url: Secret(url), headers })
    }
}

/// Checks the decoded segment, because some proxies decode a path and remove `;` parameters before they normalize it.
fn changes_directory(segment: &str) -> bool {
    let decoded = percent_decode_str(segment).decode_utf8_lossy();
    let names = || decoded.split(['/', '\\']).filter_map(|name| name.split(';').next());
    names().all(str::is_empty) || names().any(|name| matches!(name, "." | ".."))
}
