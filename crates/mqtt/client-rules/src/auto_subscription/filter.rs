//! A topic filter with variables. Clients choose the values, so a value must not change what kind of filter it is.

use super::FILTER_BYTES_MAX;
use crate::RuleError;
use crate::validation::{check_max, check_mqtt_string, check_no_mosquitto_variable, parse_template};
use rollcall_expression::{ClientInfo, Template, TemplatePart, Variable};
use rollcall_types::{SHARE_PREFIX, TOPIC_BYTES_MAX, check_topic_filter, is_disallowed_in_mqtt, split_shared};

const VARIABLE_NAMES: &str = "${clientid}, ${username} and ${Certificate.Subject.…}";

#[derive(Clone, Debug)]
pub(super) struct FilterTemplate {
    template: Template<Variable>,
    /// The filter with a harmless value for each variable.
    sample: String,
}

impl FilterTemplate {
    pub(super) fn parse(field: &str, text: &str) -> Result<Self, RuleError> {
        check_max(field, text.len(), FILTER_BYTES_MAX, "bytes")?;
        check_mqtt_string(field, text)?;
        check_no_mosquitto_variable(field, text)?;

        let template = parse_template(field, text, Variable::parse, VARIABLE_NAMES)?;
        let [sample, other_sample] = ["a", "b"].map(|value| template.render(|_| Some(value)).unwrap_or_default());
        check_topic_filter(&sample).map_err(|error| RuleError::new(field, error))?;

        if kind_of(&sample) != kind_of(&other_sample) {
            return Err(RuleError::new(field, "a first level that starts with $ must not contain a variable"));
        }

        Ok(FilterTemplate { template, sample })
    }

    pub(super) fn is_shared(&self) -> bool {
        self.sample.starts_with(SHARE_PREFIX)
    }

    /// Returns `None` if the filter must be skipped for this client.
    pub(super) fn render(&self, client: ClientInfo<'_>) -> Option<String> {
        let mut filter = String::new();
        for part in self.template.parts() {
            let text = match part {
                TemplatePart::Text(text) => &**text,
                TemplatePart::Variable(variable) => client.resolve(*variable).filter(|value| fits(value, &filter))?,
            };
            if filter.len() + text.len() > TOPIC_BYTES_MAX {
                return None;
            }

            filter.push_str(text);
        }

        (check_topic_filter(&filter).is_ok() && kind_of(&filter) == kind_of(&self.sample)).then_some(filter)
    }
}

/// Returns true if the value may be appended to the start of a filter.
fn fits(value: &str, start: &str) -> bool {
    // A `/` would end the share name and move the rest of the value into the topic filter.
    let in_share_name = start.strip_prefix(SHARE_PREFIX).is_some_and(|name| !name.contains('/'));
    let is_forbidden = |c: char| matches!(c, '+' | '#') || (c == '/' && in_share_name) || is_disallowed_in_mqtt(c);
    !value.is_empty() && !value.contains(is_forbidden)
}

/// Returns whether the filter is shared, and the first level of its topics if that starts with `$`.
fn kind_of(filter: &str) -> (bool, Option<&str>) {
    let shared = split_shared(filter);
    let topics = shared.map_or(filter, |(_, topics)| topics);
    (shared.is_some(), topics.split('/').next().filter(|level| level.starts_with('$')))
}
