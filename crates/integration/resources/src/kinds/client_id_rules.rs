//! Defines the users whose name becomes their client id, as a kind of resource.

use super::fleets::parse_patterns;
use crate::{InvalidResource, ResourceKind};
use rollcall_fleets::Pattern;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

const USERNAMES_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClientIdRuleBody {
    /// Up to 100 user names or patterns with `*` and `?`. Each of these users can have one connection at a time.
    usernames: Vec<String>,
}

/// The users whose name is their client id.
#[derive(Clone, Debug, Default)]
pub struct UsernameIds(Vec<Pattern>);

impl UsernameIds {
    /// An anonymous client has the empty name, which no rule selects.
    #[must_use]
    pub fn contains(&self, username: &str) -> bool {
        !username.is_empty() && self.0.iter().any(|pattern| pattern.matches(username))
    }
}

pub struct ClientIdRuleKind;

impl ResourceKind for ClientIdRuleKind {
    const PATH: &'static str = "client-id-rules";
    const SINGULAR: &'static str = "client id rule";
    const DESCRIPTION: &'static str = "Makes the user name the client id, from each client's next connection.";
    /// Every CONNECT is matched against all patterns.
    const COUNT_MAX: u32 = 100;
    const BODY_BYTES_MAX: usize = 8 << 10;

    type Body = ClientIdRuleBody;
    type Compiled = UsernameIds;

    fn example() -> Value {
        json!({"usernames": ["pump-*"]})
    }

    fn validate(body: &ClientIdRuleBody) -> Result<(), InvalidResource> {
        if !(1..=USERNAMES_MAX).contains(&body.usernames.len()) {
            let problem = format!("must have 1 to {USERNAMES_MAX} names or patterns; the pattern * selects all users");
            return Err(InvalidResource::new("usernames", problem));
        }

        parse_patterns("usernames", &body.usernames).map(drop)
    }

    fn compile(entries: Vec<(String, ClientIdRuleBody)>) -> UsernameIds {
        let mut patterns = Vec::new();
        for (_, body) in entries {
            patterns.extend(parse_patterns("usernames", &body.usernames).unwrap_or_default());
        }

        UsernameIds(patterns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(usernames: &[&str]) -> ClientIdRuleBody {
        ClientIdRuleBody { usernames: usernames.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn a_rule_needs_one_to_a_hundred_patterns_that_are_not_empty() {
        assert_eq!(ClientIdRuleKind::validate(&body(&["a"; 100])), Ok(()));
        for usernames in [&[][..], &[""], &["a"; 101]] {
            assert!(ClientIdRuleKind::validate(&body(usernames)).unwrap_err().field.starts_with("usernames"));
        }
    }

    #[test]
    fn any_rule_selects_a_user_and_none_selects_anonymous_clients() {
        let some = ClientIdRuleKind::compile(vec![("a".into(), body(&["pump-*"])), ("b".into(), body(&["hub"]))]);
        assert_eq!(["pump-1", "hub", "hub-2", "Pump-1"].map(|name| some.contains(name)), [true, true, false, false]);

        let all = ClientIdRuleKind::compile(vec![("a".into(), body(&["*"]))]);
        assert_eq!(["a/b", ""].map(|name| all.contains(name)), [true, false]);
    }
}
