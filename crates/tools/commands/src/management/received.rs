//! A response as a type of the API model, together with the JSON that the node sent.
//!
//! `--json` prints that JSON. Serializing the type would add fields that an older node lacks, and drop those of a
//! newer one.

use rollcall_api_model as model;
use rollcall_terminal::{failure::Failure, output};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error as _},
};
use serde_json::Value;

pub(super) struct Received<T> {
    pub(super) body: T,
    pub(super) json: Value,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Received<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let body = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Received { body, json })
    }
}

/// A response that holds a list.
pub(super) trait List: DeserializeOwned {
    type Item;
    /// The name of the field with the items.
    const FIELD: &'static str;

    fn items(&self) -> &[Self::Item];
}

impl<L: List> Received<L> {
    pub(super) fn json_items(&self) -> &[Value] {
        self.json[L::FIELD].as_array().map_or(&[], Vec::as_slice)
    }

    /// Prints one line of JSON per item.
    pub(super) fn print_json_lines(&self) -> Result<(), Failure> {
        self.print_json(true)
    }

    /// Prints an object that holds only the list, or one line per item.
    pub(super) fn print_json(&self, in_lines: bool) -> Result<(), Failure> {
        output::json_list(L::FIELD, self.json_items(), in_lines)
    }
}

/// Takes the JSON name from the field's identifier, so that the compiler checks it against the model.
macro_rules! lists {
    ($($list:ident . $field:ident : $item:ty,)+) => {$(
        impl List for model::$list {
            type Item = $item;
            const FIELD: &'static str = stringify!($field);

            fn items(&self) -> &[Self::Item] {
                &self.$field
            }
        }
    )+};
}

lists! {
    Alarms.alarms: model::Alarm,
    AlarmHistory.alarms: model::AlarmRecord,
    NodeSettings.settings: model::NodeSetting,
    NodeStatuses.nodes: model::NodeStatus,
    AlertPage.alerts: model::Alert,
    AuditPage.audit: model::AuditRecord,
    BlockRules.block_rules: model::BlockRule,
    BlockingRecords.blocking_records: model::BlockingRecord,
    ClientPage.clients: model::ListedClient,
    Connections.events: Value,
    DeadLetters.dead_letters: model::DeadLetter,
    DeviceIdentities.device_identities: model::DeviceIdentity,
    FoundClients.clients: model::FoundClient,
    FoundSessions.sessions: model::Session,
    FoundSubscriptions.subscriptions: model::FoundSubscription,
    FleetCountList.fleets: model::FleetCounts,
    FleetDevicePage.devices: model::FleetDevice,
    Messages.messages: model::Record,
    Nodes.nodes: model::Node,
    Policies.policies: model::Policy,
    Refusals.refusals: model::Refusal,
    ResourceKinds.kinds: model::ResourceKindInfo,
    Resources.items: model::Resource,
    RetainedMessages.retained: model::RetainedMessage,
    RevocationLists.revocation_lists: model::RevocationList,
    RuleCounterList.rules: model::RuleCounters,
    Sessions.sessions: model::Session,
    SharedGroups.shared_groups: model::SharedGroup,
    SlowSubscribers.subscribers: model::SlowSubscriber,
    SourceDeadLetters.dead_letters: model::SourceDeadLetter,
    Subscriptions.subscriptions: model::Subscription,
    Tokens.tokens: model::Token,
    TopicCounterList.topics: model::TopicCounters,
    Topics.topics: model::Topic,
    Users.users: model::User,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_output_neither_adds_nor_drops_fields() {
        let client = json!({"client_id": "a", "online": true, "added_later": 1});
        let page: Received<model::ClientPage> = serde_json::from_value(json!({"clients": [client]})).unwrap();
        assert!(page.body.items()[0].client.online);
        assert_eq!(page.json_items(), [client]);
    }
}
