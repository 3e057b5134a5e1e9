//! A recursive descent parser for expressions.

use super::lexer::{Lexer, Token};
use super::tree::{Function, Node};
use super::value::{Segment, Value};
use super::{DEPTH_MAX, SyntaxError};

const NO_ARITHMETIC: &str = "arithmetic is not supported; put a name that contains dashes in double quotes";
const FUNCTIONS: [(&str, Function); 4] =
    [("UPPER", Function::Upper), ("LOWER", Function::Lower), ("LENGTH", Function::Length), ("ABS", Function::Abs)];

type Parsed<T = Node> = Result<T, SyntaxError>;

/// Parses a name such as `payload.items[0]`. An alias after it is ignored, because stored templates may have one.
#[must_use]
pub fn parse_name(text: &str) -> Option<Vec<Segment>> {
    let mut parser = Parser::new(text).ok()?;
    let Node::Name(path) = parser.expression().ok()? else { return None };
    if parser.keyword("AS").ok()? && !matches!(parser.advance().ok()?, Token::Name(alias) if alias.len() == 1) {
        return None;
    }
    (parser.token == Token::End).then(|| path.into())
}

pub(super) struct Parser<'a> {
    text: &'a str,
    lexer: Lexer<'a>,
    /// The next token, which is not consumed yet.
    token: Token,
    /// The byte offset of `token`.
    offset: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str) -> Parsed<Self> {
        let mut lexer = Lexer::new(text)?;
        let (offset, token) = lexer.next_token()?;
        Ok(Parser { text, lexer, token, offset, depth: 0 })
    }

    pub(super) fn offset(&self) -> usize {
        self.offset
    }

    /// Consumes the next token and returns it.
    pub(super) fn advance(&mut self) -> Parsed<Token> {
        let (offset, token) = self.lexer.next_token()?;
        self.offset = offset;
        Ok(std::mem::replace(&mut self.token, token))
    }

    /// Consumes the next token if it is the expected one.
    pub(super) fn accept(&mut self, expected: &Token) -> Parsed<bool> {
        if self.token != *expected {
            return Ok(false);
        }
        self.advance().map(|_| true)
    }

    pub(super) fn expect(&mut self, expected: &Token, problem: &'static str) -> Parsed<()> {
        if self.accept(expected)? { Ok(()) } else { Err(self.error(self.offset, problem)) }
    }

    pub(super) fn keyword(&mut self, keyword: &'static str) -> Parsed<bool> {
        self.accept(&Token::Keyword(keyword))
    }

    fn error(&self, offset: usize, problem: &'static str) -> SyntaxError {
        SyntaxError::at(self.text, offset, problem)
    }

    /// Parses one level deeper. Every recursion of the parser passes through here.
    fn nested<T>(&mut self, start: usize, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(start, "the expression is nested more than 32 levels deep"));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    pub(super) fn expression(&mut self) -> Parsed {
        self.chain("OR", Node::Or, |parser| parser.chain("AND", Node::And, Self::negation))
    }

    fn chain(&mut self, keyword: &'static str, join: fn(Vec<Node>) -> Node, term: fn(&mut Self) -> Parsed) -> Parsed {
        let first = term(self)?;
        if self.token != Token::Keyword(keyword) {
            return Ok(first);
        }

        let mut terms = vec![first];
        while self.keyword(keyword)? {
            terms.push(term(self)?);
        }

        Ok(join(terms))
    }

    fn negation(&mut self) -> Parsed {
        let start = self.offset;
        if self.keyword("NOT")? {
            return Ok(Node::Not(Box::new(self.nested(start, Self::negation)?)));
        }

        let predicate = self.predicate()?;
        if matches!(self.token, Token::Comparison(_)) {
            return Err(self.error(self.offset, "comparisons cannot be chained; use AND or BETWEEN"));
        }

        Ok(predicate)
    }

    fn predicate(&mut self) -> Parsed {
        let value = self.operand()?;
        if let Token::Comparison(operator) = self.token {
            self.advance()?;
            return Ok(Node::Compare { left: value, operator, right: self.operand()? });
        }

        let is_null_test = self.keyword("IS")?;
        let negated = self.keyword("NOT")?;
        let predicate = if is_null_test {
            self.expect(&Token::Keyword("NULL"), "expected NULL or NOT NULL after IS")?;
            Node::IsNull(value)
        } else if self.keyword("IN")? {
            Node::In { value, list: self.list()? }
        } else if self.keyword("BETWEEN")? {
            let low = self.operand()?;
            self.expect(&Token::Keyword("AND"), "expected AND between the bounds")?;
            Node::Between { value, low, high: self.operand()? }
        } else if self.keyword("LIKE")? {
            Node::Like { value, pattern: self.operand()?, escape: self.escape()? }
        } else if negated {
            return Err(self.error(self.offset, "expected IN, LIKE or BETWEEN after NOT"));
        } else {
            *value
        };

        Ok(if negated { Node::Not(Box::new(predicate)) } else { predicate })
    }

    fn escape(&mut self) -> Parsed<Option<char>> {
        if !self.keyword("ESCAPE")? {
            return Ok(None);
        }

        let start = self.offset;
        match self.advance()? {
            Token::Text(text) if text.chars().count() == 1 => Ok(text.chars().next()),
            _ => Err(self.error(start, "expected one character in single quotes after ESCAPE")),
        }
    }

    /// Parses one or more expressions in parentheses.
    fn list(&mut self) -> Parsed<Vec<Node>> {
        let start = self.offset;
        self.expect(&Token::Symbol('('), "expected a list in parentheses")?;

        let mut list = vec![self.nested(start, Self::expression)?];
        while self.accept(&Token::Symbol(','))? {
            list.push(self.nested(start, Self::expression)?);
        }

        self.expect(&Token::Symbol(')'), "expected a comma or )")?;
        Ok(list)
    }

    fn operand(&mut self) -> Parsed<Box<Node>> {
        let start = self.offset;
        let operand = match self.advance()? {
            Token::Keyword("NULL") => Node::Literal(Value::Null),
            Token::Keyword("TRUE") => Node::Literal(Value::Bool(true)),
            Token::Keyword("FALSE") => Node::Literal(Value::Bool(false)),
            Token::Keyword("CASE") => self.nested(start, Self::case)?,
            Token::Text(text) => Node::Literal(Value::Text(text.into())),
            Token::Number(number) => Node::Literal(number.into_value()),
            Token::Symbol(sign @ ('+' | '-')) => match self.advance()? {
                Token::Number(number) => {
                    Node::Literal(if sign == '-' { number.negated() } else { number }.into_value())
                }
                _ => return Err(self.error(start, NO_ARITHMETIC)),
            },
            Token::Symbol('(') => {
                let inner = self.nested(start, Self::expression)?;
                self.expect(&Token::Symbol(')'), "expected )")?;
                inner
            }
            Token::Name(path) if self.token == Token::Symbol('(') => self.call(start, &path)?,
            Token::Name(path) => Node::Name(path),
            Token::Keyword(_) => {
                return Err(self.error(start, "expected a value; put a name that is a keyword in double quotes"));
            }
            _ => return Err(self.error(start, "expected a value")),
        };

        if matches!(self.token, Token::Symbol('+' | '-' | '*' | '/' | '%')) {
            return Err(self.error(self.offset, NO_ARITHMETIC));
        }

        Ok(Box::new(operand))
    }

    fn call(&mut self, start: usize, path: &[Segment]) -> Parsed {
        let is_named = |name: &str| matches!(path, [Segment::Key(key)] if key.eq_ignore_ascii_case(name));
        if is_named("COALESCE") {
            return match self.list()? {
                arguments if arguments.len() >= 2 => Ok(Node::Coalesce(arguments)),
                _ => Err(self.error(start, "COALESCE takes at least two arguments")),
            };
        }

        let Some((_, function)) = FUNCTIONS.into_iter().find(|(name, _)| is_named(name)) else {
            return Err(self.error(start, "unknown function; the functions are UPPER, LOWER, LENGTH, ABS and COALESCE"));
        };

        match <[Node; 1]>::try_from(self.list()?) {
            Ok([argument]) => Ok(Node::Call(function, Box::new(argument))),
            Err(_) => Err(self.error(start, "this function takes one argument")),
        }
    }

    fn case(&mut self) -> Parsed {
        let operand = if self.token == Token::Keyword("WHEN") { None } else { Some(Box::new(self.expression()?)) };
        let mut branches = Vec::new();
        while self.keyword("WHEN")? {
            let when = self.expression()?;
            self.expect(&Token::Keyword("THEN"), "expected THEN")?;
            branches.push((when, self.expression()?));
        }

        if branches.is_empty() {
            return Err(self.error(self.offset, "expected WHEN"));
        }

        let otherwise = if self.keyword("ELSE")? { self.expression()? } else { Node::Literal(Value::Null) };
        self.expect(&Token::Keyword("END"), "expected END")?;
        Ok(Node::Case { operand, branches, otherwise: Box::new(otherwise) })
    }
}
