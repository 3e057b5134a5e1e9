//! Reads the retained status messages, as a backend that starts after the run would receive them.

use super::{
    link::{Link, LinkError},
    plan::{ONLINE, Plan},
};
use rollcall_client::mqtt::Version;
use rollcall_terminal::output::print_stderr;
use std::time::Instant;

/// Returns whether each device is retained as online, or `None` if its message did not arrive. The result is empty
/// if the reader cannot subscribe.
pub(super) async fn read_retained(plan: &Plan) -> Vec<Option<bool>> {
    let mut statuses = Vec::new();
    if let Err(LinkError::Temporary(reason) | LinkError::Permanent(reason)) = receive_all(plan, &mut statuses).await {
        print_stderr(format_args!("not all retained status messages have arrived: {reason}"));
    }
    statuses
}

async fn receive_all(plan: &Plan, statuses: &mut Vec<Option<bool>>) -> Result<(), LinkError> {
    let prefix = format!("{}status/", plan.run.topic_prefix());
    let mut link = Link::open(plan, 0, plan.login(Version::V311, &plan.run.reader_id())).await?;
    link.subscribe(&format!("{prefix}+")).await?;
    statuses.resize(plan.devices as usize, None);
    let mut missing = statuses.len();

    // Live messages do not extend the wait, because reconnecting devices can send them indefinitely.
    let mut last_retained = Instant::now();
    while missing > 0 && last_retained.elapsed() < plan.response_timeout {
        let message = link.next_message().await?;
        let device = message.topic.strip_prefix(prefix.as_str()).and_then(|number| number.parse::<usize>().ok());
        if let Some(device) = device.filter(|device| message.retain && *device < statuses.len()) {
            missing -= usize::from(statuses[device].is_none());
            statuses[device] = Some(message.payload == ONLINE.as_bytes());
            last_retained = Instant::now();
        }
    }

    link.disconnect().await;
    Ok(())
}
