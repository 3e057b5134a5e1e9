//! The list of outputs after `SELECT`, such as `payload.t AS t, clientid, *`.

use super::SyntaxError;
use super::evaluate::Evaluator;
use super::lexer::Token;
use super::parser::Parser;
use super::tree::Node;
use super::value::{Fields, Segment, Value};

#[derive(Clone, Debug)]
pub struct SelectList {
    pub(super) items: Vec<SelectItem>,
}

#[derive(Clone, Debug)]
pub enum SelectItem {
    /// `*`. The caller decides which fields it stands for.
    Star,
    /// Without `AS`, the name is the text of the expression.
    Named { name: Box<str>, expression: Expression },
}

#[derive(Clone, Debug)]
pub struct Expression(pub(super) Node);

impl Expression {
    /// Returns the path if the expression is only a name. The caller needs it to copy a [`Value::Composite`].
    #[must_use]
    pub fn as_path(&self) -> Option<&[Segment]> {
        match &self.0 {
            Node::Name(path) => Some(path),
            _ => None,
        }
    }
}

impl SelectList {
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let mut parser = Parser::new(text)?;
        let list = SelectList::parse_items(text, &mut parser)?;
        parser.expect(&Token::End, "expected AS, a comma or the end of the list")?;
        Ok(list)
    }

    pub(super) fn parse_items(text: &str, parser: &mut Parser<'_>) -> Result<Self, SyntaxError> {
        let mut items = vec![parse_item(text, parser)?];
        while parser.accept(&Token::Symbol(','))? {
            items.push(parse_item(text, parser)?);
        }
        Ok(SelectList { items })
    }

    #[must_use]
    pub fn items(&self) -> &[SelectItem] {
        &self.items
    }

    /// Returns the name and expression of each item other than `*`.
    pub fn named(&self) -> impl Iterator<Item = (&str, &Expression)> {
        self.items.iter().filter_map(|item| match item {
            SelectItem::Named { name, expression } => Some((&**name, expression)),
            SelectItem::Star => None,
        })
    }

    /// Returns the name and value of each named item, in order. Returns `None` if all items together exceed
    /// [`WORK_BYTES_MAX`](crate::WORK_BYTES_MAX).
    #[must_use]
    pub fn evaluate<'a>(&'a self, fields: &'a dyn Fields) -> Option<Vec<(&'a str, Value<'a>)>> {
        let mut evaluator = Evaluator::new(fields);
        let mut values = Vec::with_capacity(self.items.len());
        for item in &self.items {
            if let SelectItem::Named { name, expression } = item {
                values.push((&**name, evaluator.value(&expression.0).ok()?));
            }
        }
        Some(values)
    }
}

fn parse_item(text: &str, parser: &mut Parser<'_>) -> Result<SelectItem, SyntaxError> {
    if parser.accept(&Token::Symbol('*'))? {
        return Ok(SelectItem::Star);
    }
    let start = parser.offset();
    let expression = Expression(parser.expression()?);
    let source = text.get(start..parser.offset()).unwrap_or("").trim_end();
    let name = if parser.keyword("AS")? {
        let start = parser.offset();
        let alias = if let Token::Name(path) = parser.advance()? { single_key(&path) } else { None };
        alias.ok_or_else(|| SyntaxError::at(text, start, "expected a name without dots after AS"))?
    } else {
        expression.as_path().and_then(single_key).unwrap_or_else(|| source.into())
    };
    Ok(SelectItem::Named { name, expression })
}

fn single_key(path: &[Segment]) -> Option<Box<str>> {
    match path {
        [Segment::Key(key)] => Some(key.clone()),
        _ => None,
    }
}
