//! Parses a jq program, and checks its names.

use super::{Definition, Filter, builtins};
use crate::value::Value;
use rollcall_expression::Number;

/// Bounds the recursion of the parser, and the depth of the tree.
const DEPTH_MAX: usize = 96;
/// From the lowest precedence to the highest.
const OPERATORS: [&[&str]; 7] = [
    &["//"],
    &["|=", "+=", "-=", "*=", "/=", "//=", "="],
    &["or"],
    &["and"],
    &["==", "!=", "<=", ">=", "<", ">"],
    &["+", "-"],
    &["*", "/", "%"],
];
const IDENTITY: Filter = Filter::Pipe(Vec::new());

type Parsed<T = Filter> = Result<T, String>;

struct Parser<'a> {
    rest: &'a str,
    library: &'a [Definition],
    /// The variables and functions in scope, with their number of parameters.
    locals: Vec<(String, usize)>,
    depth: usize,
    is_library: bool,
}

pub(super) fn program(text: &str, library: &[Definition]) -> Parsed {
    let mut parser = Parser { rest: text, library, locals: Vec::new(), depth: 0, is_library: false };
    let filter = parser.pipe()?;
    if parser.peek().is_empty() { Ok(filter) } else { Err(parser.unexpected()) }
}

pub(super) fn library(mut text: &str) -> Vec<Definition> {
    let mut library = Vec::new();
    loop {
        let mut parser = Parser { rest: text, library: &library, locals: Vec::new(), depth: 0, is_library: true };
        let Ok(definition) = parser.expect("def").and_then(|()| parser.definition()) else { return library };
        text = &text[text.len() - parser.rest.len()..];
        library.push(definition);
    }
}

fn is_name(token: &str) -> bool {
    token.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
}

fn text(text: &str) -> Filter {
    Filter::Literal(text.into())
}

impl<'a> Parser<'a> {
    fn peek(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        while self.rest.starts_with('#') {
            self.rest = self.rest.split_once('\n').unwrap_or_default().1.trim_start();
        }

        let rest = self.rest;
        let run = |wanted: fn(&[u8]) -> bool| 1 + rest.as_bytes().windows(2).take_while(|pair| wanted(pair)).count();
        let length = if is_name(rest) || rest.starts_with(['$', '@']) {
            run(|pair| pair[1].is_ascii_alphanumeric() || pair[1] == b'_')
        } else if rest.starts_with(|first: char| first.is_ascii_digit()) {
            run(|pair| matches!(pair, [_, b'0'..=b'9' | b'.' | b'e' | b'E'] | [b'e' | b'E', b'+' | b'-']))
        } else {
            let symbols = OPERATORS.into_iter().flatten().chain(&[".."]).filter(|symbol| rest.starts_with(**symbol));
            symbols.map(|symbol| symbol.len()).max().unwrap_or(rest.ceil_char_boundary(1))
        };

        &rest[..length]
    }

    fn next(&mut self) -> &'a str {
        let token = self.peek();
        self.rest = &self.rest[token.len()..];
        token
    }

    fn accept(&mut self, token: &str) -> bool {
        self.peek() == token && self.next() == token
    }

    fn expect(&mut self, token: &str) -> Parsed<()> {
        if self.accept(token) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn unexpected(&self) -> String {
        match self.rest {
            "" => "the program is incomplete".to_owned(),
            rest => format!("the syntax at `{rest:.20}` is invalid or not supported"),
        }
    }

    fn deepen(&mut self) -> Parsed<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err("the program is nested too deeply".to_owned()) } else { Ok(()) }
    }

    /// Ends the depth and the names that `parse` adds.
    fn scoped<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let depth = self.depth;
        let locals = self.locals.len();
        self.deepen()?;
        let parsed = parse(self);
        self.depth = depth;
        self.locals.truncate(locals);
        parsed
    }

    fn separated<T>(&mut self, separator: &str, parse: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut list = vec![parse(self)?];
        while self.accept(separator) {
            list.push(parse(self)?);
        }
        Ok(list)
    }

    fn arguments<T>(&mut self, parse: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        if !self.accept("(") {
            return Ok(Vec::new());
        }
        self.separated(";", parse).and_then(|list| self.expect(")").map(|()| list))
    }

    fn pipe(&mut self) -> Parsed {
        fn join(mut list: Vec<Filter>, kind: fn(Vec<Filter>) -> Filter) -> Filter {
            if list.len() == 1 { list.remove(0) } else { kind(list) }
        }
        let comma = |parser: &mut Self| Ok(join(parser.separated(",", |parser| parser.binary(0))?, Filter::Comma));
        Ok(join(self.separated("|", comma)?, Filter::Pipe))
    }

    fn until(&mut self, closing: &str) -> Parsed {
        self.pipe().and_then(|filter| self.expect(closing).map(|()| filter))
    }

    fn binary(&mut self, level_min: usize) -> Parsed {
        self.scoped(|parser| {
            let mut left = parser.term()?;
            if parser.peek() == "as" {
                let name = parser.variable()?;
                parser.expect("|")?;
                parser.locals.push((name.clone(), 0));
                return Ok(Filter::Bind(name, [left, parser.pipe()?].into()));
            }

            while let Some(level) = (level_min..OPERATORS.len()).find(|at| OPERATORS[*at].contains(&parser.peek())) {
                parser.deepen()?;
                let operator = parser.next();
                let right = parser.binary(level + 1)?;
                left = parser.operation(operator, left, right)?;
            }

            Ok(left)
        })
    }

    fn operation(&self, operator: &str, left: Filter, right: Filter) -> Parsed {
        let name = match operator {
            "//" => "_alternative",
            "or" => "_or",
            "and" => "_and",
            "=" => "_assign",
            "|=" => "_update",
            _ if OPERATORS[1].contains(&operator) => {
                // The operator names a variable that no program can write.
                let operand = Filter::Local(operator.to_owned(), Vec::new());
                let update =
                    self.operation("|=", left, self.operation(operator.trim_end_matches('='), IDENTITY, operand)?)?;
                return Ok(Filter::Bind(operator.to_owned(), [right, update].into()));
            }
            // jq iterates over the right operand first.
            _ => return self.call(operator, vec![right, left]),
        };

        self.call(name, vec![left, right])
    }

    fn call(&self, name: &str, arguments: Vec<Filter>) -> Parsed {
        let count = arguments.len();
        if self.locals.iter().any(|(local, arity)| local == name && *arity == count) {
            return Ok(Filter::Local(name.to_owned(), arguments));
        }

        if let Some(index) = self.library.iter().position(|one| one.name == name && one.parameters.len() == count) {
            return Ok(Filter::Library(index, arguments));
        }

        match builtins::find(name, count) {
            Some(builtin) => Ok(Filter::Builtin(builtin, arguments)),
            None if (name, count) == ("path", 1) => Ok(Filter::Path(Filter::Pipe(arguments).into())),
            None if name.starts_with('$') => Err(format!("{name} is not defined")),
            None => Err(format!("{name}/{count} is not supported")),
        }
    }

    fn variable(&mut self) -> Parsed<String> {
        self.expect("as")?;
        if self.peek().starts_with('$') { Ok(self.next().to_owned()) } else { Err(self.unexpected()) }
    }

    fn definition(&mut self) -> Parsed<Definition> {
        let name = if is_name(self.peek()) { self.next().to_owned() } else { return Err(self.unexpected()) };
        let parameters = self.arguments(|parser| parser.deepen().map(|()| parser.next().to_owned()))?;
        self.expect(":")?;
        self.locals.push((name.clone(), parameters.len()));

        let mut body = self.scoped(|parser| {
            parser.locals.extend(parameters.iter().map(|name| (name.clone(), 0)));
            parser.until(";")
        })?;

        // A parameter with `$` is evaluated once, for the function's own input.
        for name in parameters.iter().rev().filter(|name| name.starts_with('$')) {
            body = Filter::Bind(name.clone(), [Filter::Local(name.clone(), Vec::new()), body].into());
        }

        Ok(Definition { name, parameters, body })
    }

    fn term(&mut self) -> Parsed {
        self.scoped(|parser| {
            let mut term = if parser.peek() == "." { IDENTITY } else { parser.primary()? };
            while [".", "[", "?"].contains(&parser.peek()) {
                parser.deepen()?;
                term = parser.suffix(term)?;
            }
            Ok(term)
        })
    }

    fn suffix(&mut self, term: Filter) -> Parsed {
        let optional = |filter| Filter::Try([filter, Filter::Comma(Vec::new())].into());
        let step = match self.next() {
            "?" => return Ok(optional(term)),
            "." if is_name(self.rest) => Filter::Index([IDENTITY, text(self.next())].into()),
            "." if self.accept("\"") => return Ok(Filter::Index([term, self.string()?].into())),
            "." => return Ok(term),
            _ if self.accept("]") => Filter::Iterate,
            _ => {
                let first = if self.peek() == ":" { Filter::Literal(Value::Null) } else { self.pipe()? };
                if !self.accept(":") {
                    return self.expect("]").map(|()| Filter::Index([term, first].into()));
                }
                let last = if self.accept("]") { Filter::Literal(Value::Null) } else { self.until("]")? };
                return self.call("_slice", vec![term, first, last]);
            }
        };

        let step = if self.accept("?") { optional(step) } else { step };
        Ok(if matches!(&term, Filter::Pipe(stages) if stages.is_empty()) {
            step
        } else {
            Filter::Pipe(vec![term, step])
        })
    }

    fn primary(&mut self) -> Parsed {
        let unexpected = self.unexpected();
        match self.next() {
            "null" => Ok(Filter::Literal(Value::Null)),
            truth @ ("true" | "false") => Ok(Filter::Literal((truth == "true").into())),
            ".." => self.call("recurse", Vec::new()),
            "\"" => self.string(),
            "(" => self.until(")"),
            "[" if self.accept("]") => Ok(Filter::Collect(Filter::Comma(Vec::new()).into())),
            "[" => Ok(Filter::Collect(self.until("]")?.into())),
            "{" => self.object(),
            "-" => self.term().and_then(|term| self.operation("-", Filter::Literal(Value::Integer(0)), term)),
            "if" => self.conditional(),
            "def" => Ok(Filter::Define((self.definition()?, self.pipe()?).into())),
            "try" => Ok(Filter::Try(
                [self.term()?, if self.accept("catch") { self.term()? } else { Filter::Comma(Vec::new()) }].into(),
            )),
            "reduce" => self.scoped(|parser| {
                let source = parser.term()?;
                let name = parser.variable()?;
                let start = parser.expect("(").and_then(|()| parser.until(";"))?;
                parser.locals.push((name.clone(), 0));
                Ok(Filter::Reduce(name, [source, start, parser.until(")")?].into()))
            }),
            "_sql" if !self.is_library => Err(unexpected),
            name if is_name(name) || name.starts_with('$') => {
                self.arguments(Self::pipe).and_then(|arguments| self.call(name, arguments))
            }
            other => Number::parse(other).map(|number| Filter::Literal(number.into())).ok_or(unexpected),
        }
    }

    fn conditional(&mut self) -> Parsed {
        let condition = self.until("then")?;
        let then = self.pipe()?;
        let otherwise = if self.accept("elif") {
            self.scoped(Self::conditional)?
        } else if self.accept("else") {
            self.until("end")?
        } else {
            self.expect("end").map(|()| IDENTITY)?
        };

        Ok(Filter::If([condition, then, otherwise].into()))
    }

    fn object(&mut self) -> Parsed {
        let mut parts = Vec::new();
        while !self.accept("}") {
            let token = self.peek();
            let key = if is_name(token) { text(self.next()) } else { self.scoped(Self::primary)? };
            parts.extend(match (self.accept(":"), key) {
                (true, key) => [key, Filter::Pipe(self.separated("|", |parser| parser.binary(0))?)],
                (false, variable) if token.starts_with('$') => [text(&token[1..]), variable],
                (false, Filter::Literal(key)) => {
                    [Filter::Literal(key.clone()), Filter::Index([IDENTITY, Filter::Literal(key)].into())]
                }
                _ => return Err(self.unexpected()),
            });

            if self.peek() != "}" {
                self.expect(",")?;
            }
        }

        self.call("_object", parts)
    }

    /// Parses a string after its opening quote.
    fn string(&mut self) -> Parsed {
        let mut parts = Vec::new();
        loop {
            let mut length = 0;
            while !matches!(self.rest.as_bytes().get(length..), None | Some([b'"', ..] | [b'\\', b'(', ..])) {
                length += 1 + usize::from(self.rest.as_bytes().get(length) == Some(&b'\\'));
            }

            let (literal, rest) = self.rest.split_at_checked(length).ok_or("a string has no closing quote")?;
            let literal = crate::json::parse(format!("\"{literal}\"").as_bytes()).ok_or_else(|| self.unexpected())?;
            parts.push(Filter::Literal(literal));
            self.rest = &rest[1..];

            if rest.starts_with('"') {
                parts.reverse();
                return if parts.len() == 1 { Ok(parts.remove(0)) } else { self.call("_interpolate", parts) };
            }

            parts.push(self.primary()?);
        }
    }
}
