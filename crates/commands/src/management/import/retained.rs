//! Implements `rollcall import retained`.

use super::{
    arguments::RetainedArguments,
    cluster::{Cluster, progress_bar},
    summary::Summary,
};
use crate::{management::Method, mqtt};
use rollcall_client::http::encode_segment;
use rollcall_import::Location;
use rollcall_terminal::failure::Failure;
use serde_json::Value;

const KIND: &str = "retained";
/// A retained message must fit into a log operation of 2 MiB, together with its topic and properties.
const PAYLOAD_BYTES_MAX: usize = 2_000_000;

pub(super) fn import(arguments: &RetainedArguments) -> Result<(), Failure> {
    let (cluster, mut summary) = (Cluster::connect(&arguments.target)?, Summary::default());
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

fn publish(cluster: &Cluster, messages: Vec<Value>, summary: &mut Summary) -> Result<(), Failure> {
    for mut message in progress_bar(KIND, messages.len()).wrap_iter(messages.into_iter()) {
        let at = Location { file: message["topic"].as_str().unwrap_or_default().into(), line: None };
        if at.file.starts_with('$') {
            summary.report.skipped(&at, "topics that start with $ belong to the broker");
        } else if payload_bytes(&message) > PAYLOAD_BYTES_MAX {
            summary.report.skipped(&at, format!("the payload is larger than {PAYLOAD_BYTES_MAX} bytes"));
        } else if cluster.get(&format!("retained/{}", encode_segment(&at.file)))?.is_some() {
            summary.count(KIND, "kept", 1);
        } else {
            message["qos"] = 1.into();
            let written = cluster.write(Method::Post, "messages", message).inspect_err(|_| {
                summary.report.skipped(&at, "the import stopped at this topic; later topics are not copied");
            })?;
            summary.record(KIND, &at, "created", written);
        }
    }
    Ok(())
}

fn payload_bytes(message: &Value) -> usize {
    let length = |field: &str| message[field].as_str().map_or(0, str::len);
    length("payload") + length("payload_base64") / 4 * 3
}
