//! Translates the topics after `FROM` to those on which Rollcall publishes.

use crate::dialect::Dialect;
use rollcall_filters::filter_matches;

pub(crate) const AWS_EVENTS: &str = "$aws/events/";
pub(crate) const AWS_INGEST: &str = "$aws/rules/";

/// An event that all three products have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    Connected,
    Disconnected,
    Subscribed,
    Unsubscribed,
}

impl Event {
    pub(crate) const ALL: [Event; 4] = [Event::Connected, Event::Disconnected, Event::Subscribed, Event::Unsubscribed];

    pub(crate) fn of_topic(topic: &str) -> Option<Self> {
        Event::ALL.into_iter().find(|event| event.topic() == topic)
    }

    pub(crate) fn topic(self) -> &'static str {
        match self {
            Event::Connected => "$events/client_connected",
            Event::Disconnected => "$events/client_disconnected",
            Event::Subscribed => "$events/session_subscribed",
            Event::Unsubscribed => "$events/session_unsubscribed",
        }
    }

    /// The value of the field `event`, which EMQX 3 also had after `FROM`.
    pub(crate) fn name(self) -> &'static str {
        ["client.connected", "client.disconnected", "session.subscribed", "session.unsubscribed"][self as usize]
    }

    pub(crate) fn action(self) -> &'static str {
        self.name().rsplit('.').next().unwrap_or_default()
    }

    pub(crate) fn is_subscription(self) -> bool {
        matches!(self, Event::Subscribed | Event::Unsubscribed)
    }

    /// The spelling since EMQX 5.10.
    fn namespaced_topic(self) -> String {
        self.topic().replace('_', "/")
    }

    pub(crate) fn aws_topic(self, client_id: &str) -> String {
        let group = if self.is_subscription() { "subscriptions" } else { "presence" };
        format!("{AWS_EVENTS}{group}/{}/{client_id}", self.action())
    }
}

pub(crate) fn is_event_topic(topic: &str) -> bool {
    topic.starts_with("$events/") || topic.starts_with("$rollcall-alerts/")
}

/// Returns Rollcall's topic for an event topic of EMQX or AWS, and the client id if the topic has one.
#[must_use]
pub fn translate_event_topic(topic: &str) -> Option<(&'static str, Option<&str>)> {
    Event::ALL.into_iter().find_map(|event| {
        let client_id = topic.strip_prefix(&event.aws_topic(""));
        (client_id.is_some() || topic == event.namespaced_topic()).then_some((event.topic(), client_id))
    })
}

/// Returns the client id of an AWS event topic, or its pattern.
pub(crate) fn aws_client_id(filter: &str) -> Option<&str> {
    filter.splitn(5, '/').nth(4)
}

/// Returns the filters that stand for one filter of the statement.
pub(crate) fn translate(filter: &str, dialect: Dialect) -> Result<Vec<String>, String> {
    let is_selected = |event: &Event| match dialect {
        Dialect::Rollcall => {
            !filter_matches(filter, event.topic()) && filter_matches(filter, &event.namespaced_topic())
        }
        Dialect::Emqx => {
            filter == event.name()
                || filter_matches(filter, event.topic())
                || filter_matches(filter, &event.namespaced_topic())
        }
        Dialect::Aws => filter_matches(filter, &event.aws_topic(aws_client_id(filter).unwrap_or("id"))),
    };

    let mut filters: Vec<_> =
        Event::ALL.into_iter().filter(is_selected).map(|event| event.topic().to_owned()).collect();
    let unsupported = |topic: fn(Event) -> String| {
        Err(format!("the event {filter} is not supported; the events are {}", Event::ALL.map(topic).join(", ")))
    };
    match dialect {
        Dialect::Aws if !filter.starts_with(AWS_EVENTS) => filters.push(filter.to_owned()),
        _ if !filters.is_empty() => {}
        Dialect::Aws => return unsupported(|event| event.aws_topic("+")),
        Dialect::Emqx if matches!(filter, "message.publish" | "$events/message_publish") => {
            filters.push("#".to_owned())
        }
        Dialect::Emqx if is_event_topic(filter) || is_emqx_3_event(filter) => {
            return unsupported(|event| event.topic().to_owned());
        }
        Dialect::Emqx if filter.starts_with("$bridges/") || filter.starts_with("$sources/") => {
            return Err(format!(
                "{filter} is not supported: a source publishes to ordinary topics; select those, WHERE clientid = \
                 '$source/NAME'"
            ));
        }
        _ => filters.push(filter.to_owned()),
    }

    Ok(filters)
}

fn is_emqx_3_event(filter: &str) -> bool {
    matches!(
        filter.split_once('.'),
        Some(("message", "deliver" | "delivered" | "acked" | "dropped") | ("client", "subscribe" | "unsubscribe"))
    )
}
