//! Translates the topic patterns of other brokers. Placeholders become policy variables, whose values never act as
//! wildcards.

use super::{TableLayout, row::LoginError};
use rollcall_cluster::Effect;
use rollcall_types::{check_topic_filter, split_shared};

const USERNAME: &str = "${username}";
const CLIENT_ID: &str = "${clientid}";

/// The client for which patterns are translated.
#[derive(Clone, Copy)]
pub(super) struct Topics<'a> {
    pub(super) layout: TableLayout,
    pub(super) username: &'a str,
    pub(super) client_id: &'a str,
    /// Whether the login query has checked each of the two values.
    pub(super) is_username_checked: bool,
    pub(super) is_client_id_checked: bool,
}

impl Topics<'_> {
    /// Replaces the layout's placeholders.
    pub(super) fn with_variables(&self, topic: &str, mountpoint: &str) -> String {
        let has_share = matches!(self.layout, TableLayout::Vernemq | TableLayout::GoAuth);
        let topic = split_shared(topic).filter(|_| has_share).map_or(topic, |(_, filter)| filter);
        match self.layout {
            _ if topic.starts_with("eq ") => topic.to_owned(),
            TableLayout::Emqx5 => topic.replace("${cert_common_name}", "${Certificate.Subject.CommonName}"),
            TableLayout::GoAuth => topic.replace("%u", USERNAME).replace("%c", CLIENT_ID),
            TableLayout::Emqx4 | TableLayout::Vernemq => {
                let levels = topic.split('/').map(|level| match level {
                    "%u" => USERNAME,
                    "%c" => CLIENT_ID,
                    "%m" if self.layout == TableLayout::Vernemq => mountpoint,
                    _ => level,
                });

                levels.collect::<Vec<_>>().join("/")
            }
        }
    }

    /// Returns the resource of a rule, or `None` if the pattern allows this client nothing.
    pub(super) fn resource(&self, pattern: String, effect: Effect) -> Result<Option<String>, LoginError> {
        if let Some(literal) = pattern.strip_prefix("eq ") {
            // As a pattern, a denied topic also covers wildcard subscriptions.
            let is_plain = !literal.contains(['+', '#', '*', '{', ' ']);
            return Ok(Some(if is_plain { literal.to_owned() } else { pattern }));
        }

        if effect == Effect::Deny {
            return Ok(Some(pattern));
        }

        // A client that chooses the id `other/x` must not get a part of the topics of `other`.
        let lower = pattern.to_ascii_lowercase();
        let escapes = |variable: &str, value: &str, is_checked: bool| {
            !is_checked && value.contains('/') && lower.contains(variable)
        };

        // As in the other brokers, a malformed filter matches nothing.
        if check_topic_filter(&pattern).is_err()
            || escapes(USERNAME, self.username, self.is_username_checked)
            || escapes(CLIENT_ID, self.client_id, self.is_client_id_checked)
        {
            return Ok(None);
        }

        // In the other brokers `*` is plain text, and a pattern cannot escape it.
        match (pattern.contains('*'), pattern.contains(['+', '#', '{'])) {
            (false, _) => Ok(Some(pattern)),
            (true, false) => Ok(Some(format!("eq {pattern}"))),
            (true, true) => {
                Err(LoginError::Invalid(format!("the topic {pattern:?} combines * with a wildcard or placeholder")))
            }
        }
    }

    /// Returns the pattern of the topics that both patterns match.
    pub(super) fn intersection(&self, one: &str, other: &str) -> Option<String> {
        let resolve = |level: &str| level.replace(USERNAME, self.username).replace(CLIENT_ID, self.client_id);
        let mut one = one.split('/');
        let mut other = other.split('/');
        let mut common = Vec::new();
        loop {
            match (one.next(), other.next()) {
                (None, None) => return Some(common.join("/")),
                (Some("#"), level) => common.extend(level.into_iter().chain(other.by_ref())),
                (level, Some("#")) => common.extend(level.into_iter().chain(one.by_ref())),
                (Some("+"), Some(level)) | (Some(level), Some("+")) => common.push(level),
                (Some(a), Some(b)) if a == b || ((a.contains('$') || b.contains('$')) && resolve(a) == resolve(b)) => {
                    common.push(a)
                }
                _ => return None,
            }
        }
    }
}
