//! The management API on the admin listener: routes each request, authorizes the caller and calls the endpoint's
//! handler.
//!
//! Start reading at `routes/table.rs`, which lists every route with its role and handler.

#![forbid(unsafe_code)]

mod access;
mod alarms;
mod alert_webhooks;
mod backup;
mod call;
mod caller;
mod check;
mod clients;
mod cluster;
mod condition;
mod consent;
mod counted_page;
mod data_port_openapi;
mod detailed_problem;
mod device_leftovers;
mod devices;
mod diagnosis;
mod diagnostics;
mod download;
mod fault_tolerance;
mod fleets;
mod identities;
mod integration;
mod json_body;
mod kicks;
mod log_level;
mod manifests;
mod members;
mod messaging;
mod node_names;
mod node_status;
mod openapi;
mod path;
mod payloads;
mod quota;
mod rebalance;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod reference_test;
mod refusals;
mod replicas;
mod resources;
mod review;
mod router;
mod routes;
mod search;
mod sign_in;
mod sso_names;
mod statistics;
mod tdmq;
#[cfg(test)]
mod typescript;
mod undelivered;
mod webhook_formats;
mod webhook_parts;

use actix_http::{Request, Response};
use futures_util::future::LocalBoxFuture;
use rollcall_http_gateway::{
    ManagementApi,
    body::Body,
    data_plane::worker::{WorkerThread, into_buffered},
};
use std::rc::Rc;

/// The management API and its TDMQ adapter, for the gateway's admin listener.
pub const API: ManagementApi = ManagementApi { accepts, respond, data_port_document: data_port_openapi::document };

fn accepts(request: &Request) -> bool {
    request.path().starts_with(path::PREFIX) || tdmq::is_request(request)
}

fn respond(thread: Rc<WorkerThread>, mut request: Request) -> LocalBoxFuture<'static, Response<Body>> {
    if tdmq::is_request(&request) {
        return Box::pin(async move { into_buffered(tdmq::respond(&thread, &mut request).await) });
    }
    Box::pin(async move { router::respond(&thread, &mut request).await })
}
