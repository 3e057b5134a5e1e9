//! The endpoint that lists the counters of the topic metrics.

use crate::{call::Call, node_names::NodeNames};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{TopicCounterList, TopicCounters};
use rollcall_contracts::TopicCounts;
use rollcall_http_gateway::{error_response::Problem, response::json};

/// Lists the counters of all topic metrics, summed over the nodes. Each node counts from its last start.
#[utoipa::path(
    get,
    path = "/api/v1/topic-counters",
    responses((status = 200, description = "success", body = TopicCounterList)),
)]
pub(crate) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let sums = call.in_runtime(call.deps.diagnostics.topic_counts()).await;
    let unanswered = NodeNames::new(call).missing(&sums.unresponsive_nodes);
    let topics = sums.metrics.into_iter().map(counters_response).collect();
    Ok(json(StatusCode::OK, &TopicCounterList { topics, unanswered }))
}

fn counters_response(counts: TopicCounts) -> TopicCounters {
    let TopicCounts { name, filter, received, received_bytes, sent, sent_bytes, undelivered } = counts;
    TopicCounters { name, filter, received, received_bytes, sent, sent_bytes, undelivered }
}
