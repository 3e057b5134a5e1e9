//! The context of every request handler: services, limits, and the checks that several endpoints share.

use crate::{
    call_limit::CallLimit,
    config::{Dependencies, PublishLimits},
    data_plane::{position_headers::PositionHeaders, status_batcher::StatusBatcher},
    error_response::Problem,
    events::{
        access::{check_alert_access, check_presence_access, check_read_all_access},
        streams::StreamPool,
    },
    metrics::RequestMetrics,
    permits::Permits,
    request::{
        authentication::{self, certificate_client_id, source_address},
        connection_number::default_client_id,
        parameters::query_client_id,
        visibility::Visibility,
    },
    route::Route,
};
use actix_http::Request;
use rollcall_contracts::Account;
use rollcall_types::ClientId;
use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// The services and limits that one thread's request handlers use.
pub struct Worker {
    pub deps: Dependencies,
    pub client_id_bytes_max: usize,
    pub queue_qos_0: bool,
    pub backup_token: Option<Arc<str>>,
    pub(crate) cluster_name: Arc<str>,
    pub(crate) batch_permits: Permits,
    pub list_permits: Permits,
    pub search_slots: Arc<Semaphore>,
    pub(crate) long_poll_permits: Permits,
    pub live_stream_permits: Permits,
    pub(crate) streams: StreamPool,
    /// Heartbeat interval of event streams.
    pub heartbeat: Duration,
    pub write_limits: WriteLimits,
    pub(crate) request_metrics: RequestMetrics,
    pub(crate) batcher: StatusBatcher,
    pub(crate) position_headers: PositionHeaders,
}

/// Limits for the publish, call and keep-alive endpoints.
#[derive(Clone)]
pub struct WriteLimits {
    pub publish: PublishLimits,
    pub(crate) keep_alive_max_s: u16,
    /// One permit per byte of in-flight payload.
    pub payload_permits: Permits,
    /// One permit per in-flight keep-alive change.
    pub(crate) keep_alive_permits: Permits,
    pub(crate) calls: Arc<CallLimit>,
}

impl Worker {
    /// Authenticates the caller and checks the permission that every query needs.
    pub(crate) async fn authorize(&self, request: &Request) -> Result<Arc<Account>, Problem> {
        let account = authentication::authenticate(&self.deps, request).await?;
        self.authorize_account(&account, request)?;
        Ok(account)
    }

    /// Like `authorize`, for a caller that is already authenticated.
    pub(crate) fn authorize_account(&self, account: &Account, request: &Request) -> Result<(), Problem> {
        let connecting_as = query_client_id(request.uri().query(), self.client_id_bytes_max)?;
        self.check_query_permission(account, connecting_as.as_ref(), request)
    }

    /// Like `authorize`, but also requires the permission to read data about all clients.
    pub(crate) async fn authorize_read_all(&self, request: &Request) -> Result<Arc<Account>, Problem> {
        let account = self.authorize(request).await?;
        let client_id = self.reader_client_id(request)?;
        check_read_all_access(&self.deps, &account, &client_id, source_address(request)).await?;
        Ok(account)
    }

    /// Like `authorize`, but also requires the permission to read alerts.
    pub(crate) async fn authorize_read_alerts(&self, request: &Request) -> Result<Arc<Account>, Problem> {
        let account = self.authorize(request).await?;
        check_alert_access(&self.deps, &account, &self.reader_client_id(request)?, source_address(request)).await?;
        Ok(account)
    }

    pub(crate) fn visibility<'a>(&'a self, account: &'a Account, request: &Request) -> Visibility<'a> {
        Visibility::new(&self.deps, account, source_address(request))
    }

    /// Returns the client id with which the policies for a read are evaluated.
    fn reader_client_id(&self, request: &Request) -> Result<String, Problem> {
        if let Some(client_id) = query_client_id(request.uri().query(), self.client_id_bytes_max)? {
            return Ok(client_id.as_str().to_owned());
        }
        if let Some(common_name) = certificate_client_id(request) {
            return Ok(common_name.to_owned());
        }
        Ok(default_client_id(request))
    }

    pub(crate) fn check_query_permission(
        &self,
        account: &Account,
        connecting_as: Option<&ClientId>,
        request: &Request,
    ) -> Result<(), Problem> {
        if !account.restriction.is_unrestricted() {
            Route::from_path(request.path())
                .ok_or(Problem::NO_SUCH_ENDPOINT)?
                .check_restriction(&account.restriction)?;
        }
        let connecting_as = connecting_as.map(ClientId::as_str).or_else(|| certificate_client_id(request));
        check_presence_access(&self.deps, account, connecting_as, source_address(request))
    }
}
