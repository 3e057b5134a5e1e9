//! Endpoints to list nodes and partitions, and to drain or remove a node.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Draining, Leaving, Node, Nodes, Partition, Partitions};
use rollcall_contracts::{LeaveError, MemberView, PartitionView};
use rollcall_http_gateway::{error_response::Problem, in_runtime::InRuntime, response::json};
use std::pin::pin;

/// Lists the nodes of the cluster.
#[utoipa::path(
    get,
    path = "/api/v1/nodes",
    responses((status = 200, description = "success", body = Nodes)),
)]
pub(super) fn nodes(call: &Call<'_>) -> Response<Bytes> {
    json(StatusCode::OK, &Nodes { nodes: call.deps.membership.members().into_iter().map(node_response).collect() })
}

/// Lists the partitions with their replicas and leaders.
#[utoipa::path(
    get,
    path = "/api/v1/partitions",
    responses((status = 200, description = "success", body = Partitions)),
)]
pub(super) fn partitions(call: &Call<'_>) -> Response<Bytes> {
    let partitions = call.deps.membership.partitions().into_iter().map(partition_from_view).collect();
    json(StatusCode::OK, &Partitions { partitions })
}

/// Removes a node from the cluster.
#[utoipa::path(
    delete,
    path = "/api/v1/nodes/{name}",
    params(("name" = String, Path, description = "the name of the node", min_length = 1)),
    responses((status = 202, description = "accepted", body = Leaving)),
)]
pub(super) async fn leave(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let future = pin!(call.deps.membership.leave(name, call.caller.name(), call.caller.source()));
    InRuntime { runtime: &call.deps.runtime, future }.await?;
    Ok(json(StatusCode::ACCEPTED, &Leaving { leaving: true }))
}

/// Drains a node: it stops serving clients and transfers its leaderships.
#[utoipa::path(
    post,
    path = "/api/v1/nodes/{name}/drain",
    params(("name" = String, Path, description = "the name of the node", min_length = 1)),
    responses((status = 202, description = "accepted", body = Draining)),
)]
pub(super) async fn drain(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    set_draining(call, name, true).await
}

/// Cancels a drain, so that the node serves clients again.
#[utoipa::path(
    delete,
    path = "/api/v1/nodes/{name}/drain",
    params(("name" = String, Path, description = "the name of the node", min_length = 1)),
    responses((status = 202, description = "accepted", body = Draining)),
)]
pub(super) async fn undrain(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    set_draining(call, name, false).await
}

async fn set_draining(call: &Call<'_>, name: &str, drain: bool) -> Result<Response<Bytes>, Problem> {
    let future = pin!(call.deps.membership.drain(name, drain, call.caller.name(), call.caller.source()));
    InRuntime { runtime: &call.deps.runtime, future }.await.map_err(|error| match error {
        LeaveError::Refused(_) => Problem::CANNOT_DRAIN,
        other => Problem::from(other),
    })?;
    Ok(json(StatusCode::ACCEPTED, &Draining { draining: drain }))
}

pub(super) fn node_response(member: MemberView) -> Node {
    Node {
        id: member.id.0,
        name: member.name.0,
        zone: member.zone,
        mesh: member.mesh,
        alive: member.alive.is_some(),
        incarnation: member.alive.map(|incarnation| incarnation.0),
        leaving: member.leaving,
        draining: member.draining,
        partitions: member.partitions,
        votes: member.is_voter,
    }
}

fn partition_from_view(view: PartitionView) -> Partition {
    Partition {
        partition: view.partition.0,
        replicas: view.replicas.into_iter().map(|node| node.0).collect(),
        leader: view.leader.map(|node| node.0),
        moving: view.moving,
        lags: view.lags,
    }
}
