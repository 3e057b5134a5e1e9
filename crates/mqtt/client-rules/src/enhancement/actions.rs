//! Parses the actions of an enhancement rule and renders their values for one message.

use super::{
    CORRELATION_DATA_BYTES_MAX, EXPIRY_SECONDS_MAX, EnhancementActions, RESPONSE_TOPIC_CHARACTERS_MAX,
    USER_PROPERTIES_PER_RULE_MAX, USER_PROPERTY_BYTES_MAX, UserProperty,
};
use crate::RuleError;
use crate::validation::{check_max, check_mqtt_string, check_no_mosquitto_variable, parse_template};
use rollcall_expression::{ClientInfo, Template, Variable};
use rollcall_types::check_topic_name;
use rollcall_types::is_disallowed_in_mqtt;

const VARIABLE_NAMES: &str = "${clientid}, ${username}, ${traceid} and ${Certificate.Subject.…}";
const RESPONSE_TOPIC_BYTES_MAX: usize = RESPONSE_TOPIC_CHARACTERS_MAX * char::MAX.len_utf8();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ActionVariable {
    Client(Variable),
    TraceId,
}

type ActionTemplate = Template<ActionVariable>;

#[derive(Clone, Debug)]
pub(super) struct CompiledActions {
    pub(super) expiry_s: Option<u32>,
    pub(super) response_topic: Option<ActionTemplate>,
    pub(super) correlation_data: Option<ActionTemplate>,
    pub(super) user_properties: Vec<(ActionTemplate, ActionTemplate)>,
}

impl CompiledActions {
    pub(super) fn compile(actions: &EnhancementActions) -> Result<Self, RuleError> {
        if *actions == EnhancementActions::default() {
            let problem =
                "set at least one of message_expiry_interval, response_topic, correlation_data and user_property";
            return Err(RuleError::new("actions", problem));
        }

        let expiry_s = actions.message_expiry_interval;
        if let Some(seconds) = expiry_s.filter(|seconds| !(1..=EXPIRY_SECONDS_MAX).contains(seconds)) {
            let problem = format!("must be 1 to {EXPIRY_SECONDS_MAX} seconds, not {seconds}");
            return Err(RuleError::new("actions.message_expiry_interval", problem));
        }

        check_max("actions.user_property", actions.user_property.len(), USER_PROPERTIES_PER_RULE_MAX, "entries")?;
        let user_properties = actions.user_property.iter().enumerate().map(|(at, pair)| parse_user_property(at, pair));
        Ok(CompiledActions {
            expiry_s,
            response_topic: actions.response_topic.as_deref().map(parse_response_topic).transpose()?,
            correlation_data: actions.correlation_data.as_deref().map(parse_correlation_data).transpose()?,
            user_properties: user_properties.collect::<Result<_, _>>()?,
        })
    }
}

fn parse(field: &str, text: &str) -> Result<ActionTemplate, RuleError> {
    let variable = |name: &str| match name {
        "traceid" | "traceId" | "TraceId" => Some(ActionVariable::TraceId),
        _ => Variable::parse(name).map(ActionVariable::Client),
    };
    parse_template(field, text, variable, VARIABLE_NAMES)
}

fn parse_response_topic(text: &str) -> Result<ActionTemplate, RuleError> {
    let field = "actions.response_topic";
    check_max(field, text.chars().count(), RESPONSE_TOPIC_CHARACTERS_MAX, "characters")?;
    check_mqtt_string(field, text)?;
    check_no_mosquitto_variable(field, text)?;
    check_topic_name(text).map_err(|error| RuleError::new(field, error))?;
    parse(field, text)
}

/// Correlation data is binary in MQTT, so every character is allowed.
fn parse_correlation_data(text: &str) -> Result<ActionTemplate, RuleError> {
    let field = "actions.correlation_data";
    check_max(field, text.len(), CORRELATION_DATA_BYTES_MAX, "bytes")?;
    parse(field, text)
}

fn parse_user_property(index: usize, pair: &UserProperty) -> Result<(ActionTemplate, ActionTemplate), RuleError> {
    let field = format!("actions.user_property[{index}]");
    check_max(&field, pair.key.len() + pair.value.len(), USER_PROPERTY_BYTES_MAX, "bytes")?;

    let key_field = format!("{field}.key");
    let value_field = format!("{field}.value");
    if pair.key.is_empty() {
        return Err(RuleError::new(&key_field, "must not be empty"));
    }

    check_mqtt_string(&key_field, &pair.key)?;
    check_mqtt_string(&value_field, &pair.value)?;
    Ok((parse(&key_field, &pair.key)?, parse(&value_field, &pair.value)?))
}

/// Renders actions for one message. Each method returns `None` if the action must be skipped.
pub(super) struct Renderer<'a> {
    client: ClientInfo<'a>,
    create_trace_id: &'a mut dyn FnMut() -> String,
    trace_id: Option<String>,
}

impl<'a> Renderer<'a> {
    pub(super) fn new(client: ClientInfo<'a>, create_trace_id: &'a mut dyn FnMut() -> String) -> Self {
        Renderer { client, create_trace_id, trace_id: None }
    }

    pub(super) fn response_topic(&mut self, template: &ActionTemplate) -> Option<String> {
        let mut topic = self.mqtt_string(template, RESPONSE_TOPIC_BYTES_MAX)?;
        if let Some((end, _)) = topic.char_indices().nth(RESPONSE_TOPIC_CHARACTERS_MAX) {
            topic.truncate(end);
        }
        check_topic_name(&topic).is_ok().then_some(topic)
    }

    pub(super) fn correlation_data(&mut self, template: &ActionTemplate) -> Option<Vec<u8>> {
        self.render(template, CORRELATION_DATA_BYTES_MAX).map(String::into_bytes)
    }

    pub(super) fn user_property_key(&mut self, template: &ActionTemplate) -> Option<String> {
        self.mqtt_string(template, USER_PROPERTY_BYTES_MAX)
    }

    pub(super) fn user_property_value(&mut self, key: &str, template: &ActionTemplate) -> Option<String> {
        self.mqtt_string(template, USER_PROPERTY_BYTES_MAX - key.len())
    }

    /// The result is checked again, because a publisher could otherwise disconnect subscribers through its client id.
    fn mqtt_string(&mut self, template: &ActionTemplate, bytes_max: usize) -> Option<String> {
        self.render(template, bytes_max).filter(|text| !text.contains(is_disallowed_in_mqtt))
    }

    fn render(&mut self, template: &ActionTemplate, bytes_max: usize) -> Option<String> {
        if self.trace_id.is_none() && template.variables().any(|variable| *variable == ActionVariable::TraceId) {
            self.trace_id = Some((self.create_trace_id)());
        }

        template.render_truncated(bytes_max, |variable| {
            let value = match variable {
                ActionVariable::Client(variable) => self.client.resolve(*variable),
                ActionVariable::TraceId => self.trace_id.as_deref(),
            };
            // An anonymous client has an empty user name, which counts as missing.
            value.filter(|value| !value.is_empty())
        })
    }
}
