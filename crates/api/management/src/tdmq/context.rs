//! Calls the handlers of `/api/v1` on behalf of an access key.

use super::error::{ApiError, CONFLICT};
use crate::{call::Call, consent, json_body::problem_response, path::PREFIX, review::Review, routes};
use actix_http::{
    Method, Request,
    body::MessageBody as _,
    header::{CONTENT_LENGTH, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH},
};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rollcall_api_model as api;
use rollcall_cluster::ClusterState;
use rollcall_contracts::Role;
use rollcall_http_gateway::{
    data_plane::worker::into_buffered, error_response::Problem, request::route_access::RouteAccess,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::fmt::Display;

pub(super) struct Context<'a> {
    pub(super) call: Call<'a>,
    /// The cluster id.
    pub(super) instance_id: String,
}

/// Encodes a path segment or a query value.
pub(super) fn encoded(text: &str) -> impl Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// Decodes the body of a response. The error does not quote it, because it may hold a secret.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|_| ApiError::new("InternalError", "cannot decode the response of /api/v1"))
}

impl<'a> Context<'a> {
    pub(super) fn new(call: Call<'a>) -> Result<Self, Problem> {
        let instance_id = call.read_state(|state| state.settings().map(|settings| settings.cluster_id.clone()))?;
        Ok(Context { call, instance_id: instance_id.ok_or(Problem::NO_CLUSTER_YET)? })
    }

    /// Reads the cluster state, as every access key may.
    pub(super) fn read<R>(&self, look: impl FnMut(&ClusterState) -> R) -> Result<R, ApiError> {
        Ok(self.call.read_state(look)?)
    }

    pub(super) fn is_admin(&self) -> bool {
        self.call.caller.account().role >= Role::Admin
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.call.deps.access.wall_time().unix_ms()
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        decode(&self.send(Method::GET, path, None, None).await?)
    }

    pub(super) async fn delete(&self, path: &str) -> Result<Bytes, ApiError> {
        self.send(Method::DELETE, path, None, None).await
    }

    pub(super) async fn post(&self, path: &str, body: &impl Serialize) -> Result<Bytes, ApiError> {
        self.send(Method::POST, path, Some(json!(body)), None).await
    }

    pub(super) async fn put(&self, path: &str, body: &impl Serialize) -> Result<Bytes, ApiError> {
        self.send(Method::PUT, path, Some(json!(body)), None).await
    }

    /// Fails with the error code `if_present` if the object exists.
    pub(super) async fn create(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
        if_present: &'static str,
    ) -> Result<Bytes, ApiError> {
        self.send(method, path, Some(json!(body)), Some(IF_NONE_MATCH)).await.map_err(|error| match error.code {
            CONFLICT => ApiError::new(if_present, "the object already exists"),
            _ => error,
        })
    }

    /// Fails with the error code `if_absent` if the object does not exist.
    pub(super) async fn update(
        &self,
        path: &str,
        body: &impl Serialize,
        if_absent: &'static str,
    ) -> Result<Bytes, ApiError> {
        self.send(Method::PUT, path, Some(json!(body)), Some(IF_MATCH)).await.map_err(|error| match error.code {
            CONFLICT => ApiError::new(if_absent, "the object does not exist"),
            _ => error,
        })
    }

    /// Returns the response's body. The route table decides which role the request needs.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        precondition: Option<HeaderName>,
    ) -> Result<Bytes, ApiError> {
        let body = body.as_ref().map(Value::to_string).unwrap_or_default().into_bytes();
        let length = HeaderValue::from(body.len());
        let mut request: Request = Request::with_payload(body.into());
        let head = request.head_mut();
        head.method = method.clone();
        head.uri = format!("{PREFIX}{path}").parse().map_err(|_| ApiError::invalid("a parameter is too long"))?;
        head.headers.insert(CONTENT_LENGTH, length);

        if let Some(name) = precondition {
            head.headers.insert(name, HeaderValue::from_static("*"));
        }

        let (route, parameters) = routes::find(&method, request.path())?;
        route.authorize(self.call.caller.account(), &parameters)?;

        // No action has a way to confirm, and the policies that it writes are its purpose.
        let consent = consent::from_query(request.uri().query())?.accepting(api::CLIENTS_AFFECTED, true);
        let call = Call {
            caller: self.call.caller.clone(),
            access: RouteAccess::new(self.call.deps, route),
            query: request.uri().query().map(str::to_owned),
            review: Review::new(self.call.worker, consent),
            ..self.call
        };

        let response = (route.handler)(&call, &mut request, parameters).await;
        let response = match call.review.take_rejection() {
            Some(rejection) => into_buffered(rejection.response()),
            None => response.unwrap_or_else(|problem| into_buffered(problem_response(&request, problem))),
        };
        let status = response.status();

        // No action uses a route that streams its response.
        let body = response.into_body().try_into_bytes().map_err(|_| Problem::NO_SUCH_PATH)?;
        if status.is_success() {
            return Ok(body);
        }

        let problem: api::Problem = decode(&body).unwrap_or_default();
        Err(ApiError::from_problem(status, &problem.code, &problem.detail))
    }
}
