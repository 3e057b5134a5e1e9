//! Parses the Erlang terms of `acl.conf`: atoms, numbers, strings, binaries, tuples and lists.

use crate::files::lookalike_hint;
use crate::{Location, TextFile};

const DEPTH_MAX: usize = 16;

#[derive(Debug, PartialEq)]
pub(super) enum Term {
    /// An atom or a number.
    Atom(String),
    /// A string or a binary.
    Text(String),
    Tuple(Vec<Term>),
    List(Vec<Term>),
}

impl Term {
    pub(super) fn atom(&self) -> Option<&str> {
        if let Term::Atom(name) = self { Some(name) } else { None }
    }

    /// Returns both parts of `{atom, value}`.
    pub(super) fn tagged(&self) -> Option<(&str, &Term)> {
        let Term::Tuple(items) = self else { return None };
        let [tag, value] = items.as_slice() else { return None };
        Some((tag.atom()?, value))
    }
}

/// Returns each term with the line on which it starts.
pub(super) fn parse(file: &TextFile) -> Result<Vec<(Location, Term)>, String> {
    let mut parser = Parser { rest: &file.text, line: 1 };
    let mut terms = Vec::new();
    loop {
        parser.skip_blanks();
        if parser.rest.is_empty() {
            return Ok(terms);
        }

        let at = file.at(parser.line);
        match parser.term(0).and_then(|term| parser.eat(".").then_some(term).ok_or("expected a period after the rule"))
        {
            Ok(term) => terms.push((at, term)),
            Err(why) => {
                let hint = lookalike_hint(file.text.lines().nth(parser.line - 1).unwrap_or_default());
                return Err(format!("{}: {why}{hint}", file.at(parser.line)));
            }
        }
    }
}

struct Parser<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Parser<'a> {
    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !accepts(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        self.line += taken.matches('\n').count();
        taken
    }

    fn skip_blanks(&mut self) {
        self.take_while(char::is_whitespace);
        while self.rest.starts_with('%') {
            self.take_while(|c| c != '\n');
            self.take_while(char::is_whitespace);
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        self.skip_blanks();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn term(&mut self, depth: usize) -> Result<Term, &'static str> {
        if depth > DEPTH_MAX {
            Err("the rule is nested too deeply")
        } else if self.eat("{") {
            self.items("}", depth).map(Term::Tuple)
        } else if self.eat("[") {
            self.items("]", depth).map(Term::List)
        } else if self.eat("\"") {
            self.quoted('"').map(Term::Text)
        } else if self.eat("'") {
            self.quoted('\'').map(Term::Atom)
        } else if self.eat("<<") {
            let text = self.term(depth + 1)?;
            self.eat("/utf8");
            self.eat(">>").then_some(text).ok_or("expected >>")
        } else {
            match self.take_while(|c| c.is_ascii_alphanumeric() || c == '_') {
                "" => Err("expected an Erlang term, such as {allow, all}"),
                name => Ok(Term::Atom(name.to_owned())),
            }
        }
    }

    fn items(&mut self, close: &str, depth: usize) -> Result<Vec<Term>, &'static str> {
        let mut items = Vec::new();
        while !self.eat(close) {
            if !items.is_empty() && !self.eat(",") {
                return Err("expected a comma or a closing bracket");
            }
            items.push(self.term(depth + 1)?);
        }

        Ok(items)
    }

    fn quoted(&mut self, quote: char) -> Result<String, &'static str> {
        let mut text = String::new();
        loop {
            text.push_str(self.take_while(|c| c != quote && c != '\\' && c != '\n'));
            let mut rest = self.rest.chars();
            match rest.next() {
                Some('\\') => {
                    text.push(
                        rest.next().filter(|c| c.is_ascii_punctuation() && *c != '^').ok_or("unsupported escape")?,
                    );
                    self.rest = rest.as_str();
                }
                Some('\n') | None => return Err("a closing quote is missing"),
                Some(_) => {
                    self.rest = rest.as_str();
                    return Ok(text);
                }
            }
        }
    }
}
