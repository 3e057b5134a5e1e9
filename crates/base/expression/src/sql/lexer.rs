//! Splits the text of an expression into tokens.

use super::number::Number;
use super::tree::Comparison;
use super::value::Segment;
use super::{SyntaxError, TEXT_BYTES_MAX};

const KEYWORDS: [&str; 17] = [
    "AND", "AS", "BETWEEN", "CASE", "ELSE", "END", "ESCAPE", "FALSE", "IN", "IS", "LIKE", "NOT", "NULL", "OR", "THEN",
    "TRUE", "WHEN",
];

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Token {
    /// An entry of `KEYWORDS`.
    Keyword(&'static str),
    /// A whole name, with all its segments.
    Name(Box<[Segment]>),
    Number(Number),
    Text(String),
    Comparison(Comparison),
    Symbol(char),
    End,
}

pub(super) struct Lexer<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Result<Self, SyntaxError> {
        if text.len() > TEXT_BYTES_MAX {
            let offset = text.floor_char_boundary(TEXT_BYTES_MAX);
            return Err(SyntaxError::at(text, offset, "the text is longer than 4096 bytes"));
        }

        match text.find('\0') {
            Some(offset) => Err(SyntaxError::at(text, offset, "the null character U+0000 is not allowed")),
            None => Ok(Lexer { text, rest: text }),
        }
    }

    /// Returns the next token and its byte offset.
    pub(super) fn next_token(&mut self) -> Result<(usize, Token), SyntaxError> {
        self.rest = self.rest.trim_start();

        let start = self.offset();
        let mut ahead = self.rest.chars();
        let token = match (ahead.next(), ahead.next()) {
            (None, _) => Token::End,
            (Some('0'..='9'), _) | (Some('.'), Some('0'..='9')) => self.number()?,
            (Some('\''), _) => Token::Text(self.quoted('\'', "the string has no closing quote")?),
            (Some(first), _) if is_name_character(first) || matches!(first, '"' | '`') => self.name()?,
            (Some(first), second) => self.operator(first, second)?,
        };

        Ok((start, token))
    }

    fn offset(&self) -> usize {
        self.text.len() - self.rest.len()
    }

    fn error(&self, offset: usize, problem: &'static str) -> SyntaxError {
        SyntaxError::at(self.text, offset, problem)
    }

    fn accept(&mut self, expected: char) -> bool {
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, mut wanted: impl FnMut(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|next| !wanted(next)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn operator(&mut self, first: char, second: Option<char>) -> Result<Token, SyntaxError> {
        let start = self.offset();
        let (token, length) = match (first, second) {
            ('=', Some('=')) => return Err(self.error(start, "use = instead of ==")),
            ('!', Some('=')) | ('<', Some('>')) => (Token::Comparison(Comparison::NotEqual), 2),
            ('<', Some('=')) => (Token::Comparison(Comparison::LessOrEqual), 2),
            ('>', Some('=')) => (Token::Comparison(Comparison::GreaterOrEqual), 2),
            ('=', _) => (Token::Comparison(Comparison::Equal), 1),
            ('<', _) => (Token::Comparison(Comparison::Less), 1),
            ('>', _) => (Token::Comparison(Comparison::Greater), 1),
            ('(' | ')' | ',' | '+' | '-' | '*' | '/' | '%', _) => (Token::Symbol(first), 1),
            ('&', _) => return Err(self.error(start, "use AND instead of &&")),
            ('|', _) => return Err(self.error(start, "use OR instead of ||")),
            ('!', _) => return Err(self.error(start, "use NOT instead of !")),
            ('‘' | '’' | '“' | '”', _) => {
                return Err(self.error(start, "use straight single quotes around a string"));
            }
            _ => return Err(self.error(start, "unexpected character; put strings in single quotes")),
        };

        self.rest = self.rest.get(length..).unwrap_or("");
        Ok(token)
    }

    fn number(&mut self) -> Result<Token, SyntaxError> {
        let start = self.offset();
        let mut previous = ' ';

        // Letters are taken too, so that `10s` is an error and not two tokens.
        let digits = self.take_while(|next| {
            let after_exponent = matches!(std::mem::replace(&mut previous, next), 'e' | 'E');
            is_name_character(next) || next == '.' || (after_exponent && matches!(next, '+' | '-'))
        });

        Number::parse(digits).map(Token::Number).ok_or_else(|| self.error(start, "invalid number"))
    }

    /// Reads quoted text, in which a doubled quote stands for one.
    fn quoted(&mut self, quote: char, unclosed: &'static str) -> Result<String, SyntaxError> {
        let start = self.offset();
        let mut content = String::new();
        self.accept(quote);
        loop {
            content.push_str(self.take_while(|next| next != quote));
            if !self.accept(quote) {
                return Err(self.error(start, unclosed));
            }

            if !self.accept(quote) {
                return Ok(content);
            }

            content.push(quote);
        }
    }

    fn name(&mut self) -> Result<Token, SyntaxError> {
        let start = self.offset();
        let mut path = vec![self.key()?];
        loop {
            if self.accept('.') {
                path.push(self.key()?);
            } else if self.accept('[') {
                path.push(self.index()?);
            } else {
                break;
            }
        }

        // The source text includes quotes and dots, so `"end"` and `payload.end` are names.
        let source = self.text.get(start..self.offset()).unwrap_or("");
        let keyword = KEYWORDS.into_iter().find(|keyword| keyword.eq_ignore_ascii_case(source));
        Ok(keyword.map_or_else(|| Token::Name(path.into()), Token::Keyword))
    }

    fn key(&mut self) -> Result<Segment, SyntaxError> {
        if let Some(quote @ ('"' | '`')) = self.rest.chars().next() {
            return Ok(Segment::Key(self.quoted(quote, "the quoted name has no closing quote")?.into()));
        }
        match self.take_while(is_name_character) {
            "" => Err(self.error(self.offset(), "expected a name after the dot")),
            key => Ok(Segment::Key(key.into())),
        }
    }

    fn index(&mut self) -> Result<Segment, SyntaxError> {
        let start = self.offset();
        match self.take_while(|next| next.is_ascii_digit()).parse() {
            Ok(index) if self.accept(']') => Ok(Segment::Index(index)),
            Ok(_) => Err(self.error(self.offset(), "expected ]")),
            Err(_) => Err(self.error(start, "expected an array index, as in a[0]; write a key as a.\"key\"")),
        }
    }
}

fn is_name_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}
