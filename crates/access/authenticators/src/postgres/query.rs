//! Turns the placeholders of an operator's query into parameters, so that a client's values never become SQL.

use super::TableLayout;
use rollcall_contracts::PresentedCredentials;
use rollcall_postgres::Statement;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Field {
    Username,
    ClientId,
    Password,
    PeerHost,
    CommonName,
    Subject,
    /// The kind of access in mosquitto-go-auth's ACL query.
    Access,
    Mountpoint,
}

const NAMES: [(&str, Field); 7] = [
    ("${username}", Field::Username),
    ("${clientid}", Field::ClientId),
    ("${password}", Field::Password),
    ("${peerhost}", Field::PeerHost),
    ("${cert_common_name}", Field::CommonName),
    ("${Certificate.CommonName}", Field::CommonName),
    ("${cert_subject}", Field::Subject),
];

#[derive(Debug)]
pub(super) struct Query {
    sql: Arc<str>,
    parameters: Vec<Field>,
}

impl Query {
    pub(super) fn parse(text: &str, layout: TableLayout) -> Result<Query, String> {
        let mut sql = String::new();
        let mut parameters = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (token, after) = rest.split_at(token_bytes(rest).ok_or("a quote, comment or ${ is not closed")?);
            rest = after;
            let Some(field) = placeholder(token, layout)? else {
                sql.push_str(token);
                continue;
            };

            // As in the other brokers, each named placeholder has its own type, and each number has one.
            let earlier = parameters.iter().position(|known| *known == field).filter(|_| matches!(token, "$1" | "$2"));
            if earlier.is_none() {
                parameters.push(field);
            }

            sql += &format!("${}", earlier.map_or(parameters.len(), |index| index + 1));
        }

        Ok(Query { sql: sql.into(), parameters })
    }

    pub(super) fn uses(&self, field: Field) -> bool {
        self.parameters.contains(&field)
    }

    /// A value that the client did not send is NULL, which matches no row.
    pub(super) fn bind(&self, presented: &PresentedCredentials<'_>, mountpoint: &str, access: u8) -> Statement {
        let value = |field: &Field| match field {
            Field::Username => presented.username.filter(|name| !name.is_empty()).map(str::to_owned),
            Field::ClientId => Some(presented.client_id.to_owned()),
            Field::Password => String::from_utf8(presented.password?.to_vec()).ok(),
            Field::PeerHost => Some(presented.source.to_canonical().to_string()),
            Field::CommonName => presented.certificate?.fields.common_name.as_deref().map(str::to_owned),
            Field::Subject => Some(presented.certificate?.distinguished_name.clone()),
            Field::Mountpoint => Some(mountpoint.to_owned()),
            Field::Access => Some(access.to_string()),
        };

        Statement::new(Arc::clone(&self.sql), self.parameters.iter().map(value).collect())
    }
}

/// Returns the length of the quoted text, comment, placeholder or character at the start.
fn token_bytes(text: &str) -> Option<usize> {
    for (open, close) in [("'", "'"), ("\"", "\""), ("/*", "*/"), ("${", "}"), ("$$", "$$")] {
        if let Some(inner) = text.strip_prefix(open) {
            return Some(open.len() + inner.find(close)? + close.len());
        }
    }

    match text.strip_prefix('$') {
        Some(rest) => Some(1 + rest.bytes().take_while(u8::is_ascii_digit).count()),
        None if text.starts_with("--") => Some(text.find('\n').unwrap_or(text.len())),
        None => text.chars().next().map(char::len_utf8),
    }
}

fn placeholder(token: &str, layout: TableLayout) -> Result<Option<Field>, String> {
    let name = token.trim_matches(['\'', '"']);
    if let Some((_, field)) = NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        return Ok(Some(*field));
    }

    let is_numbered = token.strip_prefix('$').is_some_and(|number| number.parse::<u32>().is_ok());
    Ok(Some(match (layout, token) {
        (TableLayout::Emqx4, "'%u'") | (TableLayout::GoAuth, "$1") => Field::Username,
        (TableLayout::Emqx4, "'%c'") => Field::ClientId,
        (TableLayout::Emqx4, "'%a'") => Field::PeerHost,
        (TableLayout::Emqx4, "'%C'") => Field::CommonName,
        (TableLayout::Emqx4, "'%d'") => Field::Subject,
        (TableLayout::GoAuth, "$2") => Field::Access,
        (TableLayout::Vernemq, _) if name.eq_ignore_ascii_case("${mountpoint}") => Field::Mountpoint,
        (TableLayout::Emqx5, "'%u'" | "'%c'" | "'%a'") => return Err(format!("{token} needs layout = \"emqx4\"")),
        _ if is_numbered || token.starts_with("${") => {
            let names = NAMES.map(|(name, _)| name).join(", ");
            return Err(format!("{token} is not a placeholder of this layout; use one of {names}"));
        }
        // A topic may keep its placeholder, which is then replaced like one in a table.
        _ if token.starts_with('\'') && name.contains("${") && !name.contains('/') => {
            return Err(format!("{token} has a placeholder within a string; join the parts with ||"));
        }
        _ => return Ok(None),
    }))
}

#[cfg(test)]
mod tests {
    use super::{Field::*, TableLayout::*, *};

    #[test]
    fn placeholders_become_parameters_except_in_strings_and_comments() {
        for (layout, text, sql, parameters) in [
            (Emqx5, "${username} '${ClientId}' ${username}", "$1 $2 $3", vec![Username, ClientId, Username]),
            (Emqx5, "'ä''s/${clientid}' /* $1 */ -- it's ${x}", "'ä''s/${clientid}' /* $1 */ -- it's ${x}", vec![]),
            (Emqx4, "'%a' '$all' '%u' 'a/%c'", "$1 '$all' $2 'a/%c'", vec![PeerHost, Username]),
            (GoAuth, "$2 = $2 AND $1", "$1 = $1 AND $2", vec![Access, Username]),
        ] {
            let query = Query::parse(text, layout).unwrap();
            assert_eq!((&*query.sql, query.parameters), (sql, parameters));
        }
    }

    #[test]
    fn a_placeholder_that_would_match_nothing_is_named() {
        for text in ["${user}", "$1", "'%u'", "'%${username}%'"] {
            assert!(Query::parse(text, Emqx5).unwrap_err().starts_with(text), "{text}");
        }
        assert!(Query::parse("'a", Emqx5).is_err());
    }
}
