//! Shows who received a message from the history, and why a client did not.

use super::{history, record_response, run};
use crate::{
    call::Call,
    diagnosis::{delivery::explain, recipient::recipient},
};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_http_gateway::{
    error_response::Problem,
    in_runtime::InRuntime,
    request::{client_id_path::parse_client_id, parameters::Parameters},
    response::json,
};
use rollcall_types::QoS;
use std::{collections::BTreeMap, pin::pin};

/// Shows what happened to a message for each recipient, or for one client.
#[utoipa::path(
    get,
    path = "/api/v1/messages/{id}/trace",
    params(("id" = String, Path), ("client_id" = Option<String>, Query, description = "only this client, with the reason if the message was not sent to it")),
    responses((status = 200, description = "success", body = api::Trace)),
)]
pub(crate) async fn get(call: &Call<'_>, id: &str) -> Result<Response<Bytes>, Problem> {
    let parameters =
        Parameters::parse_known(call.query.as_deref(), &["client_id"], "the only query parameter is client_id")?;
    let only =
        parameters.get("client_id").map(|id| parse_client_id(id, call.worker.client_id_bytes_max)).transpose()?;
    let record = history::find(call, id).await?;
    let traces = run(call, async { Ok(call.deps.traces.trace(record.id, only.as_ref()).await) }).await?;

    let membership = &call.deps.membership;
    let mut silent: BTreeMap<_, _> =
        membership.members().into_iter().map(|member| (member.id, member.name.0)).collect();
    silent.retain(|_, name| *name != membership.local_node_name().0);

    let mut by_client = BTreeMap::<_, Vec<_>>::new();
    let mut incomplete = Vec::new();
    for (node, trace) in traces {
        let Some(trace) = trace else { continue };
        let name = node
            .map_or_else(|| membership.local_node_name().0, |id| silent.remove(&id).unwrap_or_else(|| id.to_string()));
        incomplete.extend((!trace.is_complete).then(|| name.clone()));
        trace
            .steps
            .into_iter()
            .for_each(|step| by_client.entry(step.client_id.clone()).or_default().push((name.clone(), step)));
    }

    let omits_waiting_sessions = only.is_none() && (record.message.qos > QoS::AtMostOnce || call.worker.queue_qos_0);
    let mut recipients: Vec<_> = by_client.into_iter().map(recipient).collect();
    if let Some(client_id) = only.filter(|_| recipients.is_empty()) {
        let future = pin!(explain(&*call.deps.clients, &record, &client_id, call.worker.queue_qos_0));
        let reason = Some(InRuntime { runtime: &call.deps.runtime, future }.await?);
        let has_all_steps = silent.is_empty() && incomplete.is_empty();

        recipients.push(api::Recipient {
            client_id: client_id.to_string(),
            result: if has_all_steps { "not_sent" } else { "unknown" }.to_owned(),
            reason: reason.map(str::to_owned),
            reason_is_inferred: true,
            steps: Vec::new(),
        });
    }

    Ok(json(
        StatusCode::OK,
        &api::Trace {
            message: record_response(&call.payloads(), record),
            recipients,
            unanswered: silent.into_values().collect(),
            incomplete,
            omits_waiting_sessions,
        },
    ))
}
