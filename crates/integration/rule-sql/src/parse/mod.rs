//! A recursive descent parser for statements. This file has the clauses.

mod cursor;
mod expression;
mod operand;

use crate::dialect::Dialect;
use crate::error::SyntaxError;
use crate::tree::{ForEach, Item, Kind, Naming, Node, ResolvedNames, Select, Source, Tree, first_key};
use crate::value::Value;
use cursor::{Cursor, Parsed};
use rollcall_expression::{DEPTH_MAX, Segment, TEXT_BYTES_MAX};

const STATEMENT_BYTES_MAX: usize = 16 * 1_024;

pub(crate) fn parse(text: &str, named: Option<Dialect>) -> Result<Tree, SyntaxError> {
    let text = text.trim_end().trim_end_matches(';');
    let mut cursor = Cursor::new(text, named.unwrap_or(Dialect::Rollcall));
    if text.len() > STATEMENT_BYTES_MAX {
        return Err(cursor.error(STATEMENT_BYTES_MAX, format!("the text is longer than {STATEMENT_BYTES_MAX} bytes")));
    }

    if let Some(at) = text.find('\0') {
        return Err(cursor.error(at, "the null character U+0000 is not allowed"));
    }

    let mut bindings = cursor.variables()?;
    let (for_each, select) = if cursor.dialect != Dialect::Aws && cursor.word("FOREACH") {
        cursor.for_each(&mut bindings).map(|(each, select)| (Some(each), select))?
    } else if cursor.clause("SELECT") {
        (None, cursor.select()?)
    } else {
        return Err(cursor.expected("SELECT"));
    };

    let from = cursor.sources()?;
    let condition = cursor.condition("WHERE")?;
    cursor.is_extended |= cursor.symbol(";");

    if !cursor.rest().is_empty() {
        let wanted = if condition.is_some() { "an operator" } else { "a comma, WHERE" };
        return Err(cursor.expected(&format!("{wanted} or the end of the statement")));
    }

    let is_basic = named.is_none() && !cursor.is_extended && text.len() <= TEXT_BYTES_MAX;
    let dialect = cursor.dialect;
    let names = ResolvedNames::default();
    Ok(Tree { dialect, is_basic, bindings, for_each, select, from, condition, names })
}

impl Cursor<'_> {
    /// Stored rules may have the word of a clause in backticks.
    fn clause(&mut self, word: &str) -> bool {
        let quoted = self.rest().get(..word.len() + 2).filter(|next| next.eq_ignore_ascii_case(&format!("`{word}`")));
        self.word(word) || quoted.is_some_and(|quoted| self.symbol(quoted))
    }

    fn variables(&mut self) -> Parsed<Select> {
        let mut variables = Vec::new();
        while self.dialect == Dialect::Aws && (self.word("SET") || (!variables.is_empty() && self.symbol(","))) {
            if !self.rest().starts_with('@') {
                return Err(self.expected("a variable such as @name"));
            }

            let target = vec![Segment::Key(self.key()?.into())];
            self.expect("=")?;
            variables.push(Item::Output { target, node: self.expression()?, naming: Naming::Alias });
            self.symbol(";");
        }

        Ok(variables)
    }

    fn for_each(&mut self, bindings: &mut Select) -> Parsed<(ForEach, Select)> {
        self.is_extended = true;
        *bindings = self.select()?;

        let (array, variable) = match bindings.pop() {
            Some(Item::Output { node, naming: Naming::Field | Naming::SourceText, .. }) => (node, "item".to_owned()),
            Some(Item::Output { node, target, .. }) if target.len() == 1 => (node, first_key(&target).to_owned()),
            _ => return Err(self.error(self.end, "FOREACH must end with an array, or an array AS a name without dots")),
        };

        let select = if self.word("DO") { self.select()? } else { vec![Item::Star] };
        Ok((ForEach { array, variable, incase: self.condition("INCASE")? }, select))
    }

    /// Returns true if the word is next and an operand follows, so that it cannot be a field of that name.
    fn is_modifier(&self, word: &str) -> bool {
        let mut ahead = self.clone();
        if !ahead.word(word)
            || ahead.is_word("AS AND OR NOT IS IN LIKE BETWEEN DIV MOD WHERE DO INCASE")
            || ahead.clause("FROM")
        {
            return false;
        }

        !ahead.peek_name().is_empty()
            || ahead.rest().starts_with(['{', '(', '\'', '"', '`'])
            || (ahead.rest().starts_with('[') && ahead.at != ahead.end)
            || (ahead.symbol("*") && ahead.is_word("FROM"))
    }

    fn select(&mut self) -> Parsed<Select> {
        if self.is_modifier("DISTINCT") {
            return Err(self.error(self.at, "DISTINCT is not supported: a rule reads one message at a time"));
        }

        if self.dialect != Dialect::Emqx && self.is_modifier("VALUE") && self.word("VALUE") {
            self.is_extended = true;
            return Ok(vec![Item::Value(self.expression()?)]);
        }

        let mut items = vec![self.item()?];

        // AWS's tutorial has a comma before `FROM`.
        while self.symbol(",") && !(self.dialect == Dialect::Aws && self.is_word("FROM")) {
            items.push(self.item()?);
        }

        Ok(items)
    }

    fn item(&mut self) -> Parsed<Item> {
        if self.dialect != Dialect::Aws && self.symbol("*") {
            return Ok(Item::Star);
        }

        let at = self.at;
        let node = self.expression()?;
        let source = &self.text[at..self.end];
        let is_spread = self.symbol(".*");
        self.is_extended |= is_spread;

        let (target, naming) = match (self.alias()?, &node.kind) {
            (Some(alias), _) => (alias, Naming::Alias),
            (None, Kind::Document) => return Ok(Item::Star),
            (None, kind) if is_spread || matches!(kind, Kind::Object(_)) => return Ok(Item::Spread(node)),
            (None, _) => match field_name(&node, self.dialect) {
                Some(path) => (path, Naming::Field),
                None => (vec![Segment::Key(source.into())], Naming::SourceText),
            },
        };

        if target.len() > DEPTH_MAX {
            return Err(self.error(at, format!("the output is nested more than {DEPTH_MAX} levels deep")));
        }

        Ok(Item::Output { target, node, naming })
    }

    fn alias(&mut self) -> Parsed<Option<Vec<Segment>>> {
        let is_name = |cursor: &Self| !cursor.is_reserved() && !cursor.is_number();
        let omits_as = self.dialect == Dialect::Emqx && !self.peek_name().is_empty() && !self.is_word("DO INCASE");
        if !((omits_as && is_name(self)) || self.word("AS")) {
            return Ok(None);
        }

        if !is_name(self) {
            return Err(self.expected("a name after AS"));
        }

        let at = self.at;
        let path = self.path()?;
        self.is_extended |= path.len() > 1;
        if self.dialect != Dialect::Emqx && path.iter().any(|segment| matches!(segment, Segment::Index(_))) {
            return Err(self.error(at, "an alias cannot have an index; use an array literal"));
        }

        Ok(Some(path))
    }

    fn sources(&mut self) -> Parsed<Vec<Source>> {
        let mut sources = Vec::new();
        if self.dialect == Dialect::Aws && (self.rest().is_empty() || self.is_word("WHERE")) {
            return Ok(sources);
        }

        if !self.clause("FROM") {
            return Err(self.expected("AS, a comma or FROM"));
        }

        while sources.is_empty() || self.symbol(",") {
            let at = self.at;
            let is_double_quoted = self.rest().starts_with('"');
            let is_bare = !self.peek_name().is_empty() || self.rest().starts_with(['#', '+', '/']);
            let filter = if self.rest().starts_with(['"', '\'']) {
                self.quoted()?
            } else if self.dialect != Dialect::Rollcall && is_bare && !self.is_reserved() {
                let length = self.rest().find(|next: char| next.is_whitespace() || next == ',');
                self.take(length.unwrap_or(self.rest().len())).to_owned()
            } else if self.rest().starts_with('*') {
                return Err(self.error(at, "FROM * is not supported; write FROM \"#\" for all topics"));
            } else {
                return Err(self.expected("a topic filter in quotes"));
            };
            sources.push(Source { at, filter, is_double_quoted });
        }

        Ok(sources)
    }

    fn condition(&mut self, word: &str) -> Parsed<Option<Node>> {
        if !self.clause(word) {
            return Ok(None);
        }

        let at = self.at;
        let condition = self.expression()?;

        // Usually a condition that was quoted twice. It would silently match nothing.
        if matches!(condition.as_literal(), Some(Value::Text(_) | Value::Integer(_) | Value::Float(_))) {
            return Err(self.error(at, "expected a condition, not only a string or a number"));
        }

        Ok(Some(condition))
    }

    fn nested_query(&mut self) -> Parsed<Node> {
        let at = self.at;
        let select = self.select()?;
        let source = if self.word("FROM") { self.expression()? } else { Node::new(at, Kind::Document, Vec::new()) };
        if source.as_literal().is_some() {
            return Err(self.error(source.at, "a nested query cannot read a topic; name an array of the message"));
        }

        let alias = if self.word("AS") { Some(self.key()?) } else { None };
        let children = [source].into_iter().chain(self.condition("WHERE")?).collect();
        Ok(Node::new(at, Kind::Query { select, alias }, children))
    }
}

/// Returns the name that an output without an alias takes from its field.
fn field_name(node: &Node, dialect: Dialect) -> Option<Vec<Segment>> {
    let key_of = |node: &Node| Some(vec![Segment::Key(node.as_literal()?.as_str()?.into())]);
    match (dialect, &node.kind, &node.children[..]) {
        (_, Kind::Name(path), _) if path.len() == 1 || dialect == Dialect::Emqx => Some(path.clone()),
        (Dialect::Emqx, Kind::Literal(_), _) => key_of(node),
        (Dialect::Emqx, Kind::Access, [array, Node { kind: Kind::Range(..), .. }]) => {
            array.as_path().map(<[_]>::to_vec)
        }
        (Dialect::Aws, Kind::Name(path), _) => {
            path.last().filter(|last| matches!(last, Segment::Key(_))).map(|last| vec![last.clone()])
        }
        (Dialect::Aws, Kind::Access, [.., last]) => key_of(last),
        _ => None,
    }
}
