//! Selects the clients that a rule applies to.

use crate::RuleError;
use crate::validation::check_no_mosquitto_variable;
use rollcall_expression::{ClientInfo, TextPattern};

#[derive(Clone, Debug)]
pub(crate) struct ClientMatcher {
    client_id: TextPattern,
    username: TextPattern,
}

impl ClientMatcher {
    pub(crate) fn parse(client_id: &str, username: &str) -> Result<Self, RuleError> {
        let parse = |field, pattern| {
            check_no_mosquitto_variable(field, pattern)?;
            TextPattern::parse(pattern).map_err(|error| RuleError::new(field, error))
        };

        Ok(ClientMatcher {
            client_id: parse("condition.client_id", client_id)?,
            username: parse("condition.username", username)?,
        })
    }

    pub(crate) fn matches(&self, client: ClientInfo<'_>) -> bool {
        self.client_id.matches(client.client_id, client) && self.username.matches(client.username, client)
    }
}
