//! Strings with `${…}` placeholders. The caller defines the placeholder names and supplies their values.

use crate::position_of;

/// A syntax error in a template. The position is that of the `$`, in characters and starting at 1.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TemplateError {
    #[error("at position {position}: a ${{ is not closed")]
    Unclosed { position: u32 },
    #[error("at position {position}: unknown variable {name:?}")]
    Unknown { position: u32, name: String },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TemplatePart<V> {
    /// Literal text, which is never empty.
    Text(Box<str>),
    Variable(V),
}

/// A parsed template with variables of type `V`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template<V> {
    parts: Vec<TemplatePart<V>>,
}

impl<V> Template<V> {
    /// Parses a template. `variable` receives the text between the braces and returns `None` for an unknown name.
    pub fn parse(text: &str, variable: impl Fn(&str) -> Option<V>) -> Result<Self, TemplateError> {
        let parts = pieces(text).map(|(offset, piece)| match piece {
            Piece::Text(literal) => Ok(TemplatePart::Text(literal.into())),
            Piece::Placeholder(name) => variable(name)
                .map(TemplatePart::Variable)
                .ok_or_else(|| TemplateError::Unknown { position: position_of(text, offset), name: name.to_owned() }),
            Piece::Unclosed => Err(TemplateError::Unclosed { position: position_of(text, offset) }),
        });

        Ok(Template { parts: parts.collect::<Result<_, _>>()? })
    }

    #[must_use]
    pub fn parts(&self) -> &[TemplatePart<V>] {
        &self.parts
    }

    pub fn variables(&self) -> impl Iterator<Item = &V> {
        self.parts.iter().filter_map(|part| match part {
            TemplatePart::Text(_) => None,
            TemplatePart::Variable(variable) => Some(variable),
        })
    }

    /// Returns the text before the first placeholder.
    #[must_use]
    pub fn literal_prefix(&self) -> &str {
        match self.parts.first() {
            Some(TemplatePart::Text(text)) => text,
            _ => "",
        }
    }

    /// Substitutes the variables. Returns `None` if one has no value.
    pub fn render<S: AsRef<str>>(&self, value: impl Fn(&V) -> Option<S>) -> Option<String> {
        let mut rendered = String::new();
        for part in &self.parts {
            match part {
                TemplatePart::Text(text) => rendered.push_str(text),
                TemplatePart::Variable(variable) => rendered.push_str(value(variable)?.as_ref()),
            }
        }

        Some(rendered)
    }

    /// Like [`Template::render`], but cuts the result to `bytes_max` at a character boundary. Allocates once.
    pub fn render_truncated<'a>(&'a self, bytes_max: usize, value: impl Fn(&V) -> Option<&'a str>) -> Option<String> {
        let text_of = |part: &'a TemplatePart<V>| match part {
            TemplatePart::Text(text) => Some(&**text),
            TemplatePart::Variable(variable) => value(variable),
        };

        let length = self.parts.iter().try_fold(0_usize, |sum, part| Some(sum.saturating_add(text_of(part)?.len())))?;
        let mut rendered = String::with_capacity(length.min(bytes_max));
        for part in &self.parts {
            let text = text_of(part)?;
            let (kept, cut) = text.split_at(text.floor_char_boundary(bytes_max - rendered.len()));
            rendered.push_str(kept);
            if !cut.is_empty() {
                break;
            }
        }

        Some(rendered)
    }
}

pub(crate) enum Piece<'a> {
    Text(&'a str),
    /// The text between `${` and `}`.
    Placeholder(&'a str),
    /// A `${` without `}`. It is the last piece.
    Unclosed,
}

/// Splits a template or a pattern into pieces, each with its byte offset.
pub(crate) fn pieces(text: &str) -> impl Iterator<Item = (usize, Piece<'_>)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }

        let offset = text.len() - rest.len();
        let (piece, after) = match rest.strip_prefix("${").map(|inside| inside.split_once('}')) {
            Some(Some((name, after))) => (Piece::Placeholder(name), after),
            Some(None) => (Piece::Unclosed, ""),
            None => {
                let (literal, after) = rest.split_at(rest.find("${").unwrap_or(rest.len()));
                (Piece::Text(literal), after)
            }
        };

        rest = after;
        Some((offset, piece))
    })
}
