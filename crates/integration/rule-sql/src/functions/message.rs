//! Functions that read the message, and UUIDs.

use super::{Call, Function, collections::dotted_path, define};
use crate::dialect::Dialect;
use crate::error::Evaluated;
use crate::input::{aws, emqx};
use crate::value::Value;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_filters::filter_matches;

pub(super) const FUNCTIONS: &[Function] = &[
    define("topic", 0..=1, |call| {
        let topic = field(call, "topic")?;
        match topic.as_str() {
            Some(levels) if call.has(0) => call.found(levels.split('/').nth(call.position(0)?)),
            _ => Ok(topic),
        }
    }),
    define("topic_matches", 2..=2, |call| match call.value(0) {
        Value::Undefined if call.dialect() == Dialect::Emqx => Ok(false.into()),
        _ => Ok(filter_matches(&call.text(1)?, &call.text(0)?).into()),
    }),
    define("clientid", 0..=0, |call| field(call, "clientid")),
    define("username", 0..=0, |call| field(call, "username")),
    define("principal", 0..=0, |call| field(call, "username")),
    define("peerhost", 0..=0, |call| field(call, "peerhost")),
    define("msgid", 0..=0, |call| field(call, "id")),
    define("qos", 0..=0, |call| field(call, "qos")),
    define("flags", 0..=0, |call| field(call, "flags")),
    define("flag", 1..=1, |call| Ok(field(call, "flags")?.field(&call.text(0)?))),
    define("payload", 0..=1, |call| match call.has(0) {
        true => call.context.follow(call.context.input.checked_json()?, &dotted_path(call)?),
        false => field(call, "payload"),
    }),
    define("get_mqtt_property", 1..=1, mqtt_property),
    define("get_user_properties", 0..=1, user_properties),
    define("sql_version", 0..=0, |_| Ok("2016-03-23".into())),
    define("traceid", 0..=0, |call| Ok(hyphenated(call.context.input.record.id.to_string().to_ascii_lowercase()))),
    define("uuid_v4", 0..=0, |call| uuid(call).map(hyphenated)),
    define("uuid_v4_no_hyphen", 0..=0, |call| uuid(call).map(Value::from)),
];

fn field(call: &Call<'_>, name: &str) -> Evaluated<Value> {
    let input = call.context.input;
    let value = match (call.dialect(), name) {
        (Dialect::Emqx, _) | (_, "flags") => emqx::read(input, name, call.context.rule),
        (Dialect::Aws, "topic") => (*aws::topic(input)).into(),
        _ => input.envelope(name),
    };
    call.context.work.read(&value).map(|()| value)
}

fn mqtt_property(call: &Call<'_>) -> Evaluated<Value> {
    let properties = &call.context.input.record.message.properties;
    let value: Value = match call.text(0)?.to_ascii_lowercase().replace('_', "").as_str() {
        "contenttype" => properties.content_type.as_deref().into(),
        "responsetopic" => properties.response_topic.as_deref().into(),
        "correlationdata" => properties.correlation_data.as_ref().map(|data| STANDARD.encode(data)).into(),
        "formatindicator" | "payloadformatindicator" => {
            if properties.utf8_payload { "UTF8_DATA" } else { "UNSPECIFIED_BYTES" }.into()
        }
        _ => return Err(call.wrong(0, "the name of an MQTT 5 property")),
    };

    call.context.work.read(&value).map(|()| value)
}

fn user_properties(call: &Call<'_>) -> Evaluated<Value> {
    call.context.work.spend(call.context.input.envelope_bytes())?;
    let all = call.context.input.record.message.properties.published_user().iter();
    let found: Vec<Value> = if call.has(0) {
        let wanted = call.text(0)?;
        all.filter(|(key, _)| *key == wanted).map(|(_, value)| value.as_str().into()).collect()
    } else {
        all.map(|(key, value)| Value::object([(key.as_str(), value.as_str().into())])).collect()
    };

    Ok((!found.is_empty()).then(|| Value::array(found)).into())
}

fn uuid(call: &Call<'_>) -> Evaluated<String> {
    const VERSION_AND_VARIANT: (u128, u128) = (0xf << 76 | 0b11 << 62, 4 << 76 | 0b10 << 62);
    let (mask, bits) = VERSION_AND_VARIANT;
    Ok(format!("{:032x}", call.context.random()? & !mask | bits))
}

fn hyphenated(mut hex: String) -> Value {
    [20, 16, 12, 8].into_iter().for_each(|at| hex.insert(at, '-'));
    hex.into()
}
