//! Finds the topics that have no retained message at another broker.

use super::{client::Client, codec, reason, shared::State};
use rollcall_resources::integration::ConnectorError;
use std::{collections::BTreeSet, mem, time::Duration};
use tokio::time::Instant;

/// MQTT does not mark the end of the retained messages, and some brokers send them long after the SUBACK.
const SILENCE: Duration = Duration::from_secs(2);

/// Subscribes to each topic on a connection without a session. A topic whose subscription is refused is not returned.
/// Neither is any if no retained message arrives at all: the broker may have lost them, or hide them from this client id.
pub(super) async fn find_cleared(client: &Client, topics: &[String]) -> Result<Vec<String>, ConnectorError> {
    let prober = client.for_test();
    let connection = prober.connect().await?;
    for (id, topic) in (1..).zip(topics) {
        connection
            .update(|state| codec::subscribe(connection.peer.version, topic, id, false, &mut state.output))
            .map_err(ConnectorError::new)?;
    }

    let has_input = |state: &State| !state.deliveries.is_empty() || !state.subacks.is_empty();
    let mut unanswered = topics.len();
    let mut unseen: BTreeSet<&String> = topics.iter().collect();
    let mut has_seen_any = false;
    let mut silent_at = Instant::now();

    while !unseen.is_empty() {
        if unanswered > 0 {
            connection.wait_for("SUBACK", has_input).await?;
        } else if !connection.wait_until(move |_| silent_at, has_input).await? {
            // The silence counts only if the connection still works, and nothing was stuck in it.
            let ping = connection.update(State::ping);
            connection.wait_for("PINGRESP", move |state| has_input(state) || state.pings_answered >= ping).await?;
            if !connection.update(|state| has_input(state)) {
                break;
            }
        }

        let before = (unanswered, unseen.len());
        connection.update(|state| {
            for (id, code) in mem::take(&mut state.subacks) {
                unanswered = unanswered.saturating_sub(1);
                if let Some(topic) = topics.get(usize::from(id).wrapping_sub(1)).filter(|_| code >= reason::FAILURE_MIN)
                {
                    unseen.remove(topic);
                }
            }

            for delivery in state.deliveries.take(usize::MAX, usize::MAX) {
                state.output.extend(delivery.acknowledgement.into_iter().flatten());
                has_seen_any |= unseen.remove(&delivery.record.topic);
            }
        });

        if (unanswered, unseen.len()) != before {
            silent_at = Instant::now() + SILENCE;
        }
    }

    connection.close("the retained messages are checked");
    Ok(unseen.into_iter().filter(|_| has_seen_any).cloned().collect())
}
