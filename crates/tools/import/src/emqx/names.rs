//! Expands a regular expression for user names or client ids into policy patterns that match the same names.

/// The most patterns that one expression may expand to.
const PATTERNS_MAX: usize = 1000;
const EXPRESSION_BYTES_MAX: usize = 16 * 1024;
const DEPTH_MAX: usize = 8;

/// Supports text, anchors, `.*`, alternatives, groups, `?` and simple character classes. Returns `None` otherwise.
pub(super) fn patterns(expression: &str) -> Option<Vec<String>> {
    if expression.len() > EXPRESSION_BYTES_MAX {
        return None;
    }
    let mut parser = Parser { rest: expression };
    let expanded = parser.alternatives(0)?;
    if parser.rest.is_empty() { expanded.iter().map(String::as_str).map(resolve_anchors).collect() } else { None }
}

fn resolve_anchors(text: &str) -> Option<String> {
    let (start, rest) = text.strip_prefix('^').map_or(("*", text), |rest| ("", rest));
    let (end, rest) = rest.strip_suffix('$').map_or(("*", rest), |rest| ("", rest));
    Some(format!("{start}{rest}{end}")).filter(|pattern| !pattern.is_empty() && !pattern.contains(['^', '$']))
}

/// In the parser's results, `^` and `$` are anchors and `*` is any text, so none of them can be literal.
struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn eat(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    fn next_char(&mut self) -> Option<char> {
        let first = self.rest.chars().next()?;
        self.rest = &self.rest[first.len_utf8()..];
        Some(first)
    }

    fn alternatives(&mut self, depth: usize) -> Option<Vec<String>> {
        let mut all = self.sequence(depth)?;
        while all.len() <= PATTERNS_MAX && self.eat("|") {
            all.extend(self.sequence(depth)?);
        }
        (all.len() <= PATTERNS_MAX).then_some(all)
    }

    fn sequence(&mut self, depth: usize) -> Option<Vec<String>> {
        let mut heads = vec![String::new()];
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            // EMQX matches bytes, so `?` would apply only to the last byte of any other character.
            let is_ascii = self.rest.starts_with(|c: char| c.is_ascii());
            let mut tails = self.atom(depth)?;
            if is_ascii && self.eat("?") {
                tails.push(String::new());
            }

            if let [tail] = tails.as_slice() {
                heads.iter_mut().for_each(|head| head.push_str(tail));
            } else if heads.len() * tails.len() <= PATTERNS_MAX {
                heads = heads.iter().flat_map(|head| tails.iter().map(move |tail| format!("{head}{tail}"))).collect();
            } else {
                return None;
            }
        }

        Some(heads)
    }

    fn atom(&mut self, depth: usize) -> Option<Vec<String>> {
        let character = match self.next_char()? {
            '(' if depth < DEPTH_MAX => {
                self.eat("?:");
                let inner = self.alternatives(depth + 1)?;
                return self.eat(")").then_some(inner);
            }
            '[' => return self.class(),
            '.' => self.eat("*").then_some('*')?,
            '\\' => self.next_char().filter(|c| ".-_/:@+|()[]".contains(*c))?,
            plain if plain.is_alphanumeric() || "^$-_/:@ ,=".contains(plain) => plain,
            _ => return None,
        };

        Some(vec![character.to_string()])
    }

    /// Parses the rest of a class such as `[a-c7]`.
    fn class(&mut self) -> Option<Vec<String>> {
        let mut members = Vec::new();
        while members.is_empty() || !self.eat("]") {
            let first = self.next_char()?;
            let last = if self.eat("-") { self.next_char()? } else { first };
            if first > last || !(first..=last).all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '.') {
                return None;
            }
            members.extend((first..=last).map(String::from));
        }

        Some(members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_becomes_patterns_for_exactly_its_names() {
        #[rustfmt::skip]
        let cases = [
            ("^(a|b)$", "a b"), ("^a$|^b$", "a b"), ("^a|b$", "a* *b"), ("^(?:x|y)-.*$", "x-* y-*"),
            (r"^a\.b[1-3]$", "a.b1 a.b2 a.b3"), ("^a(b|c(d))?$", "ab acd a"),
        ];
        for (expression, expected) in cases {
            assert_eq!(patterns(expression).unwrap().join(" "), expected);
        }
    }

    #[test]
    fn other_expressions_are_not_approximated() {
        for expression in ["a.b", "a*", "(a|b)+", "(?i)a", "[^a]", "(a", "a)", r"a\*", r"a\$", "a^b", "^$", "a{2}"] {
            assert_eq!(patterns(expression), None, "{expression}");
        }
        assert_eq!(patterns(&"[0-9]".repeat(4)), None);
        assert_eq!(patterns(&"(".repeat(10_000)), None);
    }
}
