//! Keeps the values of variables from choosing a topic with a special meaning.

use crate::integration::{targets::RESERVED_ROOTS, template::RecordTemplate};
use rollcall_types::{check_topic_name, is_disallowed_in_mqtt};

const POINT_TO_POINT_LEVEL: &str = "p2p";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TopicGuard {
    /// The template with `#` for each variable, so that only its literal levels can equal those of a valid topic.
    pattern: String,
}

impl TopicGuard {
    pub(super) fn new(template: &RecordTemplate) -> Result<Self, String> {
        let guard = TopicGuard { pattern: template.with_variables_as("#") };
        guard.check(&template.sample())?;
        Ok(guard)
    }

    pub(super) fn check(&self, topic: &str) -> Result<(), String> {
        check_name(topic)?;
        let mut levels = topic.split('/');
        let mut literals = self.pattern.split('/');
        let root = levels.next().unwrap_or_default();
        let literal_root = literals.next().unwrap_or_default();

        if RESERVED_ROOTS.contains(&root) {
            return Err(format!("{root} is reserved"));
        }
        if root.starts_with('$') && root != literal_root {
            return Err("a first level that starts with $ must not come from a variable".to_owned());
        }

        if levels.next() == Some(POINT_TO_POINT_LEVEL)
            && levels.next().is_some()
            && literals.next() != Some(POINT_TO_POINT_LEVEL)
        {
            return Err("the level p2p must not come from a variable".to_owned());
        }

        Ok(())
    }

    /// Returns a filter that matches every topic of the template.
    pub(super) fn filter(&self) -> String {
        let Some((literal, _)) = self.pattern.split_once('#') else { return self.pattern.clone() };
        format!("{}#", literal.trim_end_matches(|c: char| c != '/'))
    }
}

pub(super) fn check_name(topic: &str) -> Result<(), String> {
    check_topic_name(topic).map_err(|error| error.to_string())?;
    if topic.contains(is_disallowed_in_mqtt) {
        return Err("the topic name contains a control character".to_owned());
    }
    Ok(())
}
