//! Derives a recipient's result from the steps that the nodes recorded for a message.

use rollcall_api_model as api;
use rollcall_resources::integration::{TraceEvent, TraceStep};
use rollcall_types::ClientId;

/// Returns how final an event is, its name, and the reason of a drop.
fn describe(event: TraceEvent) -> (u8, &'static str, Option<&'static str>) {
    match event {
        TraceEvent::QueueFull => (0, "dropped", Some("queue_full")),
        TraceEvent::ClientOffline => (0, "dropped", Some("client_offline")),
        TraceEvent::OverQuota => (0, "dropped", Some("over_quota")),
        TraceEvent::Queued => (1, "queued", None),
        TraceEvent::TooLarge => (2, "dropped", Some("too_large")),
        TraceEvent::Sent => (3, "sent", None),
        TraceEvent::Refused => (4, "refused", None),
        TraceEvent::Acknowledged => (5, "acknowledged", None),
    }
}

pub(crate) fn recipient((client_id, mut steps): (ClientId, Vec<(String, TraceStep)>)) -> api::Recipient {
    steps.sort_by_key(|(_, step)| (step.at_ms, describe(step.event).0));
    let (_, result, reason) = steps.iter().map(|(_, step)| describe(step.event)).max().unwrap_or_default();
    let shown = |(node, step): (String, TraceStep)| {
        let (_, event, reason) = describe(step.event);
        api::TraceStep { at: step.at_ms, node, event: event.to_owned(), reason: reason.map(str::to_owned) }
    };

    api::Recipient {
        client_id: client_id.to_string(),
        result: result.to_owned(),
        reason: reason.map(str::to_owned),
        reason_is_inferred: false,
        steps: steps.into_iter().map(shown).collect(),
    }
}
