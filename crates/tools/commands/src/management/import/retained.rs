//! Implements `rollcall import retained`.

use super::{arguments::RetainedArguments, cluster::Cluster, summary::Summary};
use crate::{
    management::{Method, progress::progress_bar},
    mqtt,
};
use rollcall_api_model::{GivenMessage, Message};
use rollcall_client::http::encode_segment;
use rollcall_import::Location;
use rollcall_terminal::failure::Failure;

const KIND: &str = "retained";
/// A retained message must fit into a log operation of 2 MiB, together with its topic and properties.
const PAYLOAD_BYTES_MAX: usize = 2_000_000;

pub(super) fn import(arguments: &RetainedArguments) -> Result<(), Failure> {
    let cluster = Cluster::connect(&arguments.target)?;
    let mut summary = Summary::default();
    let messages = mqtt::retained::read(&arguments.source)?;
    if messages.is_empty() {
        return Err(Failure::new("the broker sent no retained message; check --filter, and what --from-user may read"));
    }

    let result = match cluster {
        Some(cluster) => publish(&cluster, messages, &mut summary),
        None => {
            summary.count(KIND, "valid", messages.len());
            Ok(())
        }
    };

    summary.finish(&arguments.target, result)
}

fn publish(cluster: &Cluster, messages: Vec<Message>, summary: &mut Summary) -> Result<(), Failure> {
    for message in progress_bar(KIND, messages.len()).wrap_iter(messages.into_iter()) {
        let at = Location { file: message.topic.as_str().into(), line: None };
        if at.file.starts_with('$') {
            summary.report.skipped(&at, "topics that start with $ belong to the broker");
        } else if payload_bytes(&message) > PAYLOAD_BYTES_MAX {
            summary.report.skipped(&at, format!("the payload is larger than {PAYLOAD_BYTES_MAX} bytes"));
        } else if cluster.get::<Message>(&format!("retained/{}", encode_segment(&at.file)))?.is_some() {
            summary.count(KIND, "kept", 1);
        } else {
            let Message { topic, payload, payload_base64, retain, properties, .. } = message;
            let body = GivenMessage {
                topic,
                payload,
                payload_base64,
                qos: 1,
                retain,
                client_id: None,
                properties,
                dry_run: cluster.dry_run,
            };

            let written = cluster.write(Method::Post, "messages", &body).inspect_err(|_| {
                summary.report.skipped(&at, "the import stopped at this topic; later topics are not copied");
            })?;
            summary.record(KIND, &at, "created", written);
        }
    }

    Ok(())
}

fn payload_bytes(message: &Message) -> usize {
    let length = |field: &Option<String>| field.as_ref().map_or(0, String::len);
    length(&message.payload) + length(&message.payload_base64) / 4 * 3
}
