//! Parses literals, names, calls and `CASE`.

use super::cursor::{Cursor, Parsed};
use super::expression::joined;
use crate::dialect::Dialect;
use crate::functions;
use crate::tree::{Kind, Node};
use crate::value::Value;
use rollcall_expression::Segment;

/// The types of `CAST`, and the function that converts to each.
const CASTS: [(&str, &str); 4] = [
    ("string nvarchar text ntext varchar", "str"),
    ("int integer bigint", "int"),
    ("double decimal float numeric real", "float"),
    ("bool boolean", "bool"),
];

impl Cursor<'_> {
    pub(super) fn operand(&mut self) -> Parsed<Node> {
        let at = self.at;
        let is_aws = self.dialect == Dialect::Aws;
        if let Some(value) = self.literal()? {
            return Ok(Node::literal(at, value));
        }

        if self.word("CASE") {
            return self.nested(Self::case);
        }

        if self.symbol("(") {
            let parse = if is_aws && self.word("SELECT") { Self::nested_query } else { Self::expression };
            let inner = self.nested(parse)?;
            return self.expect(")").map(|()| inner);
        }

        if is_aws && self.symbol("*") {
            return Ok(Node::new(at, Kind::Document, Vec::new()));
        }

        if self.rest().starts_with(['[', '{']) {
            self.is_extended = true;
            return self.collection();
        }

        if self.is_reserved() {
            return Err(self.expected("a value (quote a name that is a keyword)"));
        }

        if self.peek_name().is_empty() && !self.is_quoted() {
            return Err(self.expected("a value"));
        }

        match (self.path()?, self.rest().starts_with('(')) {
            (path, false) => Ok(Node::new(at, Kind::Name(path), Vec::new())),
            (_, true) => self.call(at, self.text[at..self.end].trim_matches(['"', '`'])),
        }
    }

    fn literal(&mut self) -> Parsed<Option<Value>> {
        Ok(Some(if self.is_number() {
            self.number()?.into()
        } else if self.is_string() {
            self.quoted()?.into()
        } else if self.word("TRUE") {
            true.into()
        } else if self.word("FALSE") {
            false.into()
        } else if !self.word("NULL") {
            return Ok(None);
        } else if self.dialect == Dialect::Emqx {
            // EMQX has no such literal: both the name and the function are undefined.
            self.symbol("()");
            Value::Undefined
        } else {
            Value::Null
        }))
    }

    fn collection(&mut self) -> Parsed<Node> {
        let at = self.at;
        if let Some(range) = self.range() {
            return Ok(range);
        }

        if self.symbol("[") {
            return Ok(Node::new(at, Kind::Array, self.list("]")?));
        }

        self.expect("{")?;

        let mut keys = Vec::new();
        let mut values = Vec::new();
        while !self.symbol("}") {
            keys.push(self.key()?);
            self.expect(":")?;
            values.push(self.nested(Self::expression)?);
            if !self.symbol(",") && !self.rest().starts_with('}') {
                return Err(self.expected("a comma or }"));
            }
        }

        Ok(Node::new(at, Kind::Object(keys), values))
    }

    fn range(&mut self) -> Option<Node> {
        let at = self.at;
        self.bracketed(|content| {
            let (first, last) = content.split_once("..")?;
            Some(Node::new(at, Kind::Range(first.trim().parse().ok()?, last.trim().parse().ok()?), Vec::new()))
        })
    }

    /// Consumes a dot, except that of `.*`.
    fn dot(&mut self) -> bool {
        !self.rest().starts_with(".*") && self.symbol(".")
    }

    /// Parses keys and constant indexes.
    pub(super) fn path(&mut self) -> Parsed<Vec<Segment>> {
        let mut path = vec![Segment::Key(self.key()?.into())];
        loop {
            let is_spaced = self.at != self.end;
            if self.dot() {
                self.is_extended |= self.at != self.end;
                path.push(Segment::Key(self.key()?.into()));
            } else if let Some(index) =
                self.bracketed(|digits| digits.parse().ok().filter(|_| !digits.starts_with('+')))
            {
                path.push(Segment::Index(index));
            } else {
                return Ok(path);
            }

            self.is_extended |= is_spaced;
        }
    }

    pub(super) fn accesses(&mut self, operand: Node) -> Parsed<Node> {
        let at = operand.at;
        let mut steps = vec![operand];
        loop {
            if self.dot() {
                steps.push(Node::literal(self.at, self.key()?));
            } else if let Some(range) = self.range() {
                steps.push(range);
            } else if self.symbol("[") {
                if self.rest().starts_with('*') {
                    return Err(self.error(self.at, "[*] is not supported; use FOREACH or a nested query"));
                }
                steps.push(self.nested(Self::expression)?);
                self.expect("]")?;
            } else {
                return Ok(joined(at, Kind::Access, steps));
            }

            self.is_extended = true;
        }
    }

    fn call(&mut self, at: usize, name: &str) -> Parsed<Node> {
        let lower = name.to_ascii_lowercase();
        if lower == "exists" && self.dialect == Dialect::Aws {
            return Ok(Node::new(at, Kind::Exists, vec![self.nested(Self::operand)?]));
        }

        self.expect("(")?;
        match lower.as_str() {
            "cast" => self.cast(at),
            "coalesce" | "get_or_default" | "nanvl" => {
                self.is_extended |= lower != "coalesce";
                let mut arguments = self.list(")")?;
                if let ("coalesce", [Node { kind: Kind::Array, children, .. }]) = (lower.as_str(), &mut arguments[..]) {
                    arguments = std::mem::take(children);
                } else if arguments.len() < 2 && lower != "get_or_default" {
                    return Err(self.error(at, format!("{name} takes at least two arguments")));
                }

                Ok(Node::new(at, Kind::Coalesce, arguments))
            }
            _ => {
                // An unknown function is named even if its arguments cannot be parsed.
                functions::find(name, self.dialect).map_err(|problem| self.error(at, problem))?;
                let arguments = self.list(")")?;
                self.call_of(at, name, arguments)
            }
        }
    }

    pub(super) fn call_of(&mut self, at: usize, name: &str, arguments: Vec<Node>) -> Parsed<Node> {
        let function = functions::find(name, self.dialect).map_err(|problem| self.error(at, problem))?;
        let literals: Vec<_> = arguments.iter().map(|argument| argument.as_literal()?.as_str()).collect();
        let prepared = function.prepare(&literals).map_err(|problem| self.error(at, format!("{name}(): {problem}")))?;
        self.is_extended |= !function.is_basic();
        Ok(Node::new(at, Kind::Call(function, prepared), arguments))
    }

    fn cast(&mut self, at: usize) -> Parsed<Node> {
        let value = self.nested(Self::expression)?;
        self.expect("AS")?;
        let Some((_, function)) = CASTS.into_iter().find(|(types, _)| self.word(types)) else {
            return Err(self.expected("the type String, Int, Decimal or Boolean"));
        };
        self.expect(")")?;
        self.call_of(at, function, vec![value])
    }

    fn case(&mut self) -> Parsed<Node> {
        let at = self.at;
        let has_operand = !self.is_word("WHEN");
        let mut children = Vec::new();
        let mut results = Vec::new();

        if has_operand {
            children.push(self.expression()?);
        }

        while results.is_empty() || self.is_word("WHEN") {
            self.expect("WHEN")?;
            children.push(self.expression()?);
            self.expect("THEN")?;
            results.push(self.expression()?);
        }

        children.extend(results);
        children.push(if self.word("ELSE") { self.expression()? } else { Node::literal(at, Value::Undefined) });
        self.expect("END")?;
        Ok(Node::new(at, Kind::Case { has_operand }, children))
    }
}
