//! Parses operators, by precedence.

use super::cursor::{Cursor, Parsed};
use crate::dialect::Dialect;
use crate::operators::Operator;
use crate::tree::{Kind, Node};
use rollcall_expression::Comparison;

const COMPARISONS: [(&str, Comparison); 7] = [
    ("!=", Comparison::NotEqual),
    ("<>", Comparison::NotEqual),
    ("<=", Comparison::LessOrEqual),
    (">=", Comparison::GreaterOrEqual),
    ("=", Comparison::Equal),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

impl Cursor<'_> {
    pub(super) fn expression(&mut self) -> Parsed<Node> {
        self.chain("OR", Kind::Or, |cursor| cursor.chain("AND", Kind::And, Self::negation))
    }

    fn chain(&mut self, word: &str, kind: Kind, term: fn(&mut Self) -> Parsed<Node>) -> Parsed<Node> {
        let at = self.at;
        let mut terms = vec![term(self)?];
        while self.word(word) {
            terms.push(term(self)?);
        }
        Ok(joined(at, kind, terms))
    }

    fn negation(&mut self) -> Parsed<Node> {
        let at = self.at;
        if self.word("NOT") {
            return Ok(Node::new(at, Kind::Not, vec![self.nested(Self::negation)?]));
        }

        let value = self.sum()?;
        let predicate = self.predicate(value)?;
        if self.clone().comparison().is_some() {
            return Err(self.error(self.at, "comparisons cannot be chained; use AND or BETWEEN"));
        }

        Ok(predicate)
    }

    fn comparison(&mut self) -> Option<Comparison> {
        let found = COMPARISONS.into_iter().find(|(symbol, _)| !self.rest().starts_with("==") && self.symbol(symbol));
        found.map(|(_, comparison)| comparison)
    }

    fn predicate(&mut self, value: Node) -> Parsed<Node> {
        let at = value.at;
        let mut children = vec![value];
        if self.symbol("=~") {
            children.push(self.sum()?);
            return self.call_of(at, "topic_matches", children);
        }

        if let Some(comparison) = self.comparison() {
            children.push(self.sum()?);
            return Ok(Node::new(at, Kind::Compare(comparison), children));
        }

        let is_null_test = self.word("IS");
        let is_negated = self.word("NOT");
        let kind = if is_null_test {
            self.expect("NULL")?;
            Kind::IsNull
        } else if self.word("IN") {
            children.extend(self.in_list()?);
            Kind::In
        } else if self.word("BETWEEN") {
            children.push(self.sum()?);
            self.expect("AND")?;
            children.push(self.sum()?);
            Kind::Between
        } else if self.word("LIKE") {
            children.push(self.sum()?);
            Kind::Like(self.escape()?)
        } else if is_negated {
            return Err(self.expected("IN, LIKE or BETWEEN after NOT"));
        } else {
            return Ok(children.remove(0));
        };

        let predicate = Node::new(at, kind, children);
        Ok(if is_negated { Node::new(at, Kind::Not, vec![predicate]) } else { predicate })
    }

    fn in_list(&mut self) -> Parsed<Vec<Node>> {
        let mut ahead = self.clone();
        if self.dialect == Dialect::Aws && (!ahead.symbol("(") || ahead.is_word("SELECT")) {
            return Ok(vec![self.sum()?]);
        }
        self.expect("(")?;
        if self.rest().starts_with(')') { Err(self.expected("a value")) } else { self.list(")") }
    }

    fn escape(&mut self) -> Parsed<Option<char>> {
        if !self.word("ESCAPE") {
            return Ok(None);
        }
        let error = self.error(self.at, "expected one character in single quotes after ESCAPE");
        if self.is_string() { self.quoted()?.parse().map(Some).map_err(|_| error) } else { Err(error) }
    }

    fn sum(&mut self) -> Parsed<Node> {
        use Operator::{Add, Divide, IntegerDivide, Multiply, Remainder, Subtract};
        self.arithmetic(&[Add, Subtract], |cursor| {
            cursor.arithmetic(&[Multiply, Divide, IntegerDivide, Remainder], Self::signed)
        })
    }

    fn arithmetic(&mut self, allowed: &[Operator], term: fn(&mut Self) -> Parsed<Node>) -> Parsed<Node> {
        let at = self.at;
        let mut operators = Vec::new();
        let mut terms = vec![term(self)?];
        while let Some(operator) = allowed.iter().find(|operator| match operator {
            Operator::IntegerDivide => self.word("div"),
            Operator::Remainder => self.symbol("%") || self.word("mod"),
            _ => !self.rest().starts_with("/*") && self.symbol(operator.symbol()),
        }) {
            self.is_extended = true;
            operators.push(*operator);
            terms.push(term(self)?);
        }

        Ok(joined(at, Kind::Arithmetic(operators), terms))
    }

    fn signed(&mut self) -> Parsed<Node> {
        let at = self.at;
        let is_negative = self.symbol("-");
        if !is_negative && !self.symbol("+") {
            let operand = self.operand()?;
            return self.accesses(operand);
        }

        if self.is_number() {
            return self.number().map(|number| Node::literal(at, if is_negative { number.negated() } else { number }));
        }

        self.is_extended = true;
        let operand = self.nested(Self::signed)?;
        Ok(match is_negative {
            true => Node::new(at, Kind::Arithmetic(vec![Operator::Subtract]), vec![Node::literal(at, 0_i128), operand]),
            false => operand,
        })
    }

    /// Parses expressions up to the closing symbol.
    pub(super) fn list(&mut self, closing: &str) -> Parsed<Vec<Node>> {
        let mut list = Vec::new();
        while !self.symbol(closing) {
            if !list.is_empty() && !self.symbol(",") {
                return Err(self.expected(&format!("a comma or {closing}")));
            }
            list.push(self.nested(Self::expression)?);
        }

        Ok(list)
    }
}

pub(super) fn joined(at: usize, kind: Kind, mut terms: Vec<Node>) -> Node {
    if terms.len() == 1 { terms.remove(0) } else { Node::new(at, kind, terms) }
}
