//! Removes write-only fields from a body, and carries them over to its next version.

use rollcall_contracts::Role;
use serde_json::{Map, Value};

pub(super) type Object = Map<String, Value>;

/// A text field of which responses show only a part. A write that repeats that part keeps the stored text.
#[derive(Clone, Copy, Debug)]
pub struct RedactedField {
    pub path: &'static str,
    /// The lowest role that reads the whole text, if any.
    pub visible_to: Option<Role>,
    pub redact: fn(&str) -> String,
}

impl RedactedField {
    fn text<'b>(&self, body: &'b mut Object) -> Option<&'b mut String> {
        let (parent, field) = locate(body, self.path)?;
        if let Value::String(text) = parent.get_mut(field)? { Some(text) } else { None }
    }

    pub(super) fn hide(&self, body: &mut Object, reader: Role) {
        if let Some(text) = self.text(body).filter(|_| self.visible_to.is_none_or(|role| reader < role)) {
            *text = (self.redact)(text);
        }
    }

    /// Replaces the redacted form of the stored text with the whole text. Returns true if that changes the body.
    pub(super) fn restore(&self, body: &mut Object, stored: &mut Object) -> bool {
        let Some((given, whole)) = self.text(body).zip(self.text(stored)) else { return false };
        let is_redacted = given != whole && *given == (self.redact)(whole);
        if is_redacted {
            given.clone_from(whole);
        }
        is_redacted
    }
}

/// What a write took over from the stored version of its resource.
#[derive(Debug, Default)]
pub struct KeptSecrets {
    /// True if the body is valid only as long as that version is current.
    pub depends_on_stored: bool,
    /// The stored secrets that the body omits and does not get, because its destination has changed.
    pub withheld: Vec<&'static str>,
}

/// Returns the object that holds the field at a dotted path, and the field's name in it.
fn locate<'b, 'p>(body: &'b mut Object, path: &'p str) -> Option<(&'b mut Object, &'p str)> {
    match path.split_once('.') {
        Some((first, rest)) => locate(body.get_mut(first)?.as_object_mut()?, rest),
        None => Some((body, path)),
    }
}

pub(super) fn take(body: &mut Object, path: &str) -> Option<Value> {
    let (parent, field) = locate(body, path)?;
    parent.remove(field)
}

/// Copies the field from `stored` if `body` omits it, and returns true if it is omitted. An explicit `null` replaces the
/// stored value, and so does omitting the object that holds the field.
pub(super) fn keep_if_omitted(body: &mut Object, stored: &mut Object, path: &str) -> bool {
    let Some((parent, field)) = locate(body, path) else { return false };
    if let Some(value) = parent.get(field) {
        // The new body may be of a type that does not have this field.
        if value.is_null() {
            parent.remove(field);
        }
        return false;
    }

    parent.extend(take(stored, path).map(|secret| (field.to_owned(), secret)));
    true
}
