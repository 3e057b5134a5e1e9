//! Decides which message answers a call. A request's Correlation Data is its id as the device sees it, even in MQTT 3.

use rollcall_types::Message;

pub(super) fn is_reply(request: &Message, reply: &Message) -> bool {
    request.properties.response_topic.as_ref() == Some(&reply.topic)
        && (reply.properties.correlation_data == request.properties.correlation_data || has_id(request, &reply.topic))
}

/// Returns the reply topic of a call without an id, whose reply is the device's next message on that topic.
pub(crate) fn uncorrelated_topic(request: &Message) -> Option<&str> {
    request.properties.response_topic.as_deref().filter(|_| request.properties.correlation_data.is_none())
}

/// Returns true if the reply must have an id that the topics alone cannot carry.
pub(crate) fn needs_mqtt_5(request: &Message) -> bool {
    let Some(reply_topic) = &request.properties.response_topic else { return false };
    let is_in_topics = has_id(request, &request.topic) && has_id(request, reply_topic);
    request.properties.correlation_data.is_some() && !is_in_topics
}

fn has_id(request: &Message, topic: &str) -> bool {
    let id = request.properties.correlation_data.as_deref();
    topic.split('/').any(|level| Some(level.as_bytes()) == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{MessageProperties, QoS};

    fn message(topic: &str, reply_topic: Option<&str>, id: Option<&str>) -> Message {
        let response_topic = reply_topic.map(str::to_owned);
        let correlation_data = id.map(|id| id.as_bytes().to_vec());
        let properties = MessageProperties { response_topic, correlation_data, ..MessageProperties::default() };
        Message { topic: topic.to_owned(), payload: Vec::new(), qos: QoS::AtMostOnce, retain: false, properties }
    }

    #[test]
    fn an_id_in_a_topic_must_be_a_whole_level() {
        for (reply_topic, matches) in [("r/7", true), ("r/17", false), ("r", false)] {
            let request = message("c/7", Some(reply_topic), Some("7"));
            assert_eq!(is_reply(&request, &message(reply_topic, None, None)), matches);
            assert_eq!(needs_mqtt_5(&request), !matches);
        }
    }

    #[test]
    fn a_call_without_an_id_does_not_take_the_reply_to_a_call_with_one() {
        let request = message("c", Some("r"), None);
        assert!(!needs_mqtt_5(&request));
        assert!(is_reply(&request, &message("r", None, None)));
        assert!(!is_reply(&request, &message("r", None, Some("7"))));
        assert!(!is_reply(&request, &message("other", None, None)));
    }
}
