//! `POST /keep-alive`: changes the keep-alive of an open connection on any node.

use crate::{
    data_plane::worker::Worker,
    error_response::Problem,
    in_runtime::InRuntime,
    metrics::LIMITED_TOTAL,
    request::{
        authentication::source_address,
        body,
        client_id_path::checked,
        parameters::{BadParameter, Parameters},
    },
    response::page,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{ConnectPermission, Role};
use std::{ops::RangeInclusive, pin::pin};

/// Allowed keep-alive values, in seconds.
const INTERVALS_S: RangeInclusive<u64> = 30..=1200;
const INTERVAL: &str = "interval must be a whole number of seconds from 30 to 1200";

const KNOWN: &[&str] = &["client-id", "interval", "client_id", "username"];
const UNKNOWN: &str = "unknown query parameter; valid parameters are client-id, interval, client_id and username";

impl Worker {
    pub(crate) async fn keep_alive(&self, request: &mut Request) -> Result<Response<Bytes>, Problem> {
        body::ignore(request).await?;
        let account = self.admit(request).await?;
        let parameters = Parameters::of(request.uri().query(), KNOWN, true).map_err(|error| match error {
            BadParameter::Unknown => BadParameter::Value(UNKNOWN),
            error => error,
        })?;
        let client_id = parameters.get("client-id").ok_or(BadParameter::Value("client-id is missing"))?;
        let client_id = checked(client_id, self.client_id_bytes_max)?;
        let interval = parameters.number("interval", INTERVALS_S, INTERVAL)?.ok_or(BadParameter::Value(INTERVAL))?;
        let keep_alive_s = u16::try_from(interval).map_err(|_| BadParameter::Value(INTERVAL))?;
        let most = self.changes.keep_alive_max_s;
        if most > 0 && keep_alive_s > most {
            metrics::counter!(LIMITED_TOTAL, "kind" => "keep_alive_max_s").increment(1);
            return Err(BadParameter::Value("interval exceeds keep_alive_max_s").into());
        }
        if account.role < Role::Operator {
            let permission =
                self.parts.admission.may_connect(&account, Some(client_id.as_str()), source_address(request));
            if permission != ConnectPermission::Allowed {
                return Err(Problem::FORBIDDEN_CLIENT);
            }
        }
        let _permit = self.changes.keep_alives.take().ok_or(Problem::TOO_MANY_KEEP_ALIVES)?;
        self.parts.admission.charge(1)?;
        let future = pin!(self.parts.data_plane.change_keep_alive(&client_id, keep_alive_s));
        InRuntime { runtime: &self.parts.runtime, future }.await?;
        Ok(page(
            StatusCode::OK,
            "application/json",
            Bytes::from(format!("{{\"success\": true, \"keepalive\": {interval}}}")),
        ))
    }
}
