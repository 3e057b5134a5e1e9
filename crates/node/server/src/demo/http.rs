//! Sends HTTP requests to the demo's nodes.

use reqwest::{Client, Method, RequestBuilder};
use rollcall_outbound_tls::ClientTls;
use std::{error::Error, iter::successors, sync::LazyLock};

/// It keeps no connections, because the demo kills nodes.
static CLIENT: LazyLock<Result<Client, String>> = LazyLock::new(|| {
    // Without settings of ours, reqwest loads the system's certificates even for plain HTTP.
    let tls = ClientTls::new(None, None).map_err(|error| error.to_string())?;
    Client::builder().tls_backend_preconfigured(tls.config).no_proxy().pool_max_idle_per_host(0).build().map_err(cause)
});

pub(super) fn request(method: Method, port: u16, path: &str) -> Result<RequestBuilder, String> {
    Ok(CLIENT.clone()?.request(method, format!("http://127.0.0.1:{port}{path}")))
}

/// Returns the innermost cause, because the outer ones only repeat the URL.
pub(super) fn cause(error: reqwest::Error) -> String {
    successors(error.source(), |cause| (*cause).source()).last().unwrap_or(&error).to_string()
}
