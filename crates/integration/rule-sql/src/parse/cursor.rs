//! Reads words, symbols, strings and numbers. There is no separate lexer, because tokens depend on their context.

use crate::dialect::Dialect;
use crate::error::SyntaxError;
use rollcall_expression::{DEPTH_MAX, Number};

/// The words that are never a name in Rollcall's dialect, and in the others.
const RESERVED: &str = "AND AS BETWEEN CASE ELSE END ESCAPE FALSE IN IS LIKE NOT NULL OR THEN TRUE WHEN";
const RESERVED_ELSEWHERE: &str = "AND AS CASE ELSE FROM NOT OR THEN WHEN WHERE";
const UNSUPPORTED: [&str; 12] = [
    "GROUP BY",
    "ORDER BY",
    "HAVING",
    "LIMIT",
    "UNION",
    "JOIN",
    "LEFT JOIN",
    "INNER JOIN",
    "OVER",
    "INTO",
    "INSERT",
    "WITH",
];
const MISTAKES: [(&str, &str); 6] = [
    ("==", "use = instead of =="),
    ("&", "use AND instead of &&, and bitand() instead of &"),
    ("|", "use OR or concat() instead of ||, and bitor() instead of |"),
    ("!", "use NOT instead of !"),
    ("${", "${…} is not supported in a statement; write only the name"),
    ("/*", "the comment has no closing */"),
];

pub(super) type Parsed<T> = Result<T, SyntaxError>;

/// A copy is a lookahead.
#[derive(Clone)]
pub(super) struct Cursor<'a> {
    pub(super) text: &'a str,
    pub(super) dialect: Dialect,
    /// The start of the next token.
    pub(super) at: usize,
    /// The end of the previous token.
    pub(super) end: usize,
    /// True once the statement has used syntax that format 7 lacks.
    pub(super) is_extended: bool,
    depth: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str, dialect: Dialect) -> Self {
        let mut cursor = Cursor { text, dialect, at: 0, end: 0, is_extended: false, depth: 0 };
        cursor.take(0);
        cursor
    }

    pub(super) fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Consumes a token of this length, and the spaces and comments after it.
    pub(super) fn take(&mut self, bytes: usize) -> &'a str {
        let (token, mut rest) = self.rest().split_at(bytes);
        self.end = self.at + bytes;

        loop {
            rest = rest.trim_start();

            // EMQX's manual also writes comments with `##`.
            let line = rest
                .strip_prefix("--")
                .or(rest.strip_prefix("##"))
                .map(|text| text.split_once('\n').unwrap_or_default().1);

            let block = || Some(rest.strip_prefix("/*")?.split_once("*/")?.1);
            let Some(after) = line.or_else(block).or_else(|| rest.strip_prefix('\u{FEFF}')) else { break };
            rest = after;
            self.is_extended = true;
        }

        self.at = self.text.len() - rest.len();
        token
    }

    pub(super) fn symbol(&mut self, symbol: &str) -> bool {
        let is_next = self.rest().starts_with(symbol);
        if is_next {
            self.take(symbol.len());
        }
        is_next
    }

    pub(super) fn peek_name(&self) -> &'a str {
        let is_foreign = self.dialect != Dialect::Rollcall;
        let is_part = |next: char| next.is_alphanumeric() || next == '_' || (is_foreign && matches!(next, '$' | '@'));
        self.rest().split(|next| !is_part(next)).next().filter(|name| *name != "$").unwrap_or_default()
    }

    /// Returns true if one of the space-separated words is next, and does not start a path.
    pub(super) fn is_word(&self, words: &str) -> bool {
        let name = self.peek_name();
        let after = &self.rest()[name.len()..];
        let starts_path = after.starts_with('.') || (after.starts_with('[') && self.dialect == Dialect::Rollcall);
        !starts_path && words.split(' ').any(|word| word.eq_ignore_ascii_case(name))
    }

    pub(super) fn word(&mut self, word: &str) -> bool {
        self.is_word(word) && self.symbol(self.peek_name())
    }

    pub(super) fn is_reserved(&self) -> bool {
        self.is_word(if self.dialect == Dialect::Rollcall { RESERVED } else { RESERVED_ELSEWHERE })
    }

    pub(super) fn expect(&mut self, token: &str) -> Parsed<()> {
        let is_found = if token.starts_with(char::is_alphabetic) { self.word(token) } else { self.symbol(token) };
        if is_found { Ok(()) } else { Err(self.expected(token)) }
    }

    pub(super) fn error(&self, at: usize, problem: impl Into<String>) -> SyntaxError {
        SyntaxError::at(self.text, at, problem)
    }

    /// Names what is next instead.
    pub(super) fn expected(&self, wanted: &str) -> SyntaxError {
        let is_next = |words: &&str| {
            let mut ahead = self.clone();
            words.split(' ').all(|word| ahead.word(word))
        };
        if let Some(construct) = UNSUPPORTED.into_iter().find(is_next) {
            return self.error(self.at, format!("{construct} is not supported: a rule reads one message at a time"));
        }

        if let Some((_, advice)) = MISTAKES.into_iter().find(|(symbol, _)| self.rest().starts_with(symbol)) {
            return self.error(self.at, advice);
        }

        let problem = match (self.rest().chars().next(), self.peek_name()) {
            (None, _) => format!("expected {wanted}"),
            (Some('‘' | '’' | '“' | '”'), _) => "use straight quotes".to_owned(),
            (Some(found), "") => format!("expected {wanted}, not {found:?}"),
            (_, found) => format!("expected {wanted}, not {found}"),
        };

        self.error(self.at, problem)
    }

    /// Parses one level deeper. Every recursion of the parser passes through here.
    pub(super) fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(self.at, format!("the expression is nested more than {DEPTH_MAX} levels deep")));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    pub(super) fn is_string(&self) -> bool {
        self.rest().starts_with('\'') || (self.dialect == Dialect::Aws && self.rest().starts_with('"'))
    }

    pub(super) fn is_quoted(&self) -> bool {
        self.rest().starts_with(['\'', '"', '`'])
    }

    /// Reads quoted text, in which a doubled quote stands for one. Only AWS has backslash escapes.
    pub(super) fn quoted(&mut self) -> Parsed<String> {
        let mut characters = self.rest().char_indices().peekable();
        let quote = characters.next().map(|(_, quote)| quote);
        let mut content = String::new();
        while let Some((offset, next)) = characters.next() {
            if Some(next) == quote && characters.next_if(|(_, after)| *after == next).is_none() {
                self.take(offset + 1);
                return Ok(content);
            }

            let is_escape = next == '\\' && self.dialect == Dialect::Aws;
            content.push(match characters.next_if(|(_, after)| is_escape && "\\'\"nrt".contains(*after)) {
                Some((_, 'n')) => '\n',
                Some((_, 'r')) => '\r',
                Some((_, 't')) => '\t',
                Some((_, escaped)) => escaped,
                None => next,
            });
        }

        Err(self.error(self.at, "the string or name has no closing quote"))
    }

    pub(super) fn key(&mut self) -> Parsed<String> {
        self.is_extended |= self.is_string();
        match self.peek_name() {
            "" if self.is_quoted() => self.quoted(),
            "" => Err(self.expected("a name")),
            name => Ok(self.take(name.len()).to_owned()),
        }
    }

    pub(super) fn is_number(&self) -> bool {
        matches!(self.rest().as_bytes(), [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..])
    }

    pub(super) fn number(&mut self) -> Parsed<Number> {
        let start = self.at;
        let mut previous = ' ';

        // Letters are taken too, so that `10s` is an error and not two tokens.
        let length = self.rest().find(|next: char| {
            let after_exponent = matches!(std::mem::replace(&mut previous, next), 'e' | 'E');
            !(next.is_alphanumeric() || matches!(next, '.' | '_') || (after_exponent && matches!(next, '+' | '-')))
        });
        let digits = self.take(length.unwrap_or(self.rest().len()));
        let hex = digits.strip_prefix("0x").and_then(|hex| i128::from_str_radix(hex, 16).ok());
        self.is_extended |= hex.is_some();

        let number = hex.map(Number::Integer).or_else(|| Number::parse(digits));
        number.ok_or_else(|| self.error(start, format!("invalid number {digits}")))
    }

    /// Consumes `[…]` if `parse` accepts its content.
    pub(super) fn bracketed<T>(&mut self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let (content, _) = self.rest().strip_prefix('[')?.split_once(']')?;
        let parsed = parse(content)?;
        self.take(content.len() + 2);
        Some(parsed)
    }
}
