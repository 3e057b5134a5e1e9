//! The options that select the devices of a fleet.

use clap::Args;
use rollcall_terminal::failure::Failure;
use serde_json::{Map, Value, json};

#[derive(Args, Debug)]
pub(super) struct SelectorArguments {
    /// Select client ids that match this pattern, with `*` and `?`; can be repeated.
    #[arg(long, value_name = "PATTERN")]
    client_id: Vec<String>,
    /// Select the clients of users that match this pattern; can be repeated.
    #[arg(long, value_name = "PATTERN")]
    username: Vec<String>,
    /// Select device identities with this property; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_property)]
    property: Vec<(String, String)>,
}

fn parse_property(pair: &str) -> Result<(String, String), &'static str> {
    pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

impl SelectorArguments {
    /// Returns the body of a fleet, or `None` if no option is given.
    pub(super) fn body(&self) -> Result<Option<Value>, Failure> {
        let SelectorArguments { client_id, username, property } = self;
        let mut properties = Map::new();
        for (name, value) in property {
            if properties.insert(name.clone(), json!(value)).is_some() {
                return Err(Failure::new(format!("property {name:?} is given twice; create one fleet for each value")));
            }
        }

        let is_empty = client_id.is_empty() && username.is_empty() && property.is_empty();
        Ok((!is_empty).then(|| json!({"client_ids": client_id, "usernames": username, "properties": properties})))
    }
}
