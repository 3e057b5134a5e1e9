//! Rejects authenticator settings that conflict or are out of range. Invalid keys and templates are detected later,
//! when the node starts or `rollcall config check` builds the authenticators.

use crate::{
    sections::{
        auth::AuthConfig,
        authenticators::Authenticator,
        listeners::{ListenerTls, ListenersConfig},
    },
    validate::{Validator, is_loopback_host},
};
use std::collections::BTreeSet;

const JWKS_REFRESH_S_RANGE: (u32, u32) = (60, 1_000);
/// Allowed range of the timeouts of the HTTP and PostgreSQL authenticators.
const TIMEOUT_S_RANGE: (u32, u32) = (1, 30);
/// Allowed range of `auth.http.requests_max` and `auth.postgres.connections_max`.
const REQUESTS_RANGE: (u32, u32) = (1, 1_000);

impl Validator {
    pub(crate) fn check_authenticators(&mut self, auth: &AuthConfig, listeners: &ListenersConfig) {
        let mut seen = BTreeSet::new();
        for authenticator in auth.authenticators.iter().filter(|one| !seen.insert(**one)) {
            self.add_error(format!("auth.authenticators lists {:?} twice", authenticator.name()));
        }

        if seen.contains(&Authenticator::Jwks) {
            self.check_range("auth.jwks.refresh_s", auth.jwks.refresh_s, JWKS_REFRESH_S_RANGE);
        }

        let position = |wanted| auth.authenticators.iter().position(|one| *one == wanted);
        if position(Authenticator::Users)
            .zip(position(Authenticator::DeviceSecret))
            .is_some_and(|(users, devices)| users < devices)
        {
            self.add_warning("auth.authenticators lists \"users\" before \"device_secret\", so each device login costs a password hash; swap them");
        }

        let asks_for_certificates = |tls: &ListenerTls| tls.client_ca_file.is_some() || tls.client_ca_registered;
        if seen.contains(&Authenticator::X509)
            && !listeners.proxy_certificate_name
            && !listeners.tls.iter().any(asks_for_certificates)
        {
            self.add_error(
                "auth.authenticators lists \"x509\", but no listener requests client certificates; set \
                 client_ca_file or client_ca_registered in [[listeners.tls]], or listeners.proxy_certificate_name",
            );
        }

        if seen.contains(&Authenticator::Postgres) {
            self.check_range("auth.postgres.timeout_s", auth.postgres.timeout_s, TIMEOUT_S_RANGE);
            self.check_range("auth.postgres.connections_max", auth.postgres.connections_max, REQUESTS_RANGE);
        } else if !auth.postgres.url.reveal().is_empty() {
            self.add_warning("auth.postgres.url has no effect; add \"postgres\" to auth.authenticators");
        }

        if seen.contains(&Authenticator::Http) {
            self.check_range("auth.http.connect_timeout_s", auth.http.connect_timeout_s, TIMEOUT_S_RANGE);
            self.check_range("auth.http.read_timeout_s", auth.http.read_timeout_s, TIMEOUT_S_RANGE);
            self.check_range("auth.http.requests_max", auth.http.requests_max, REQUESTS_RANGE);

            if let Some(rest) = auth.http.url.reveal().strip_prefix("http://") {
                let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
                let host = host
                    .rsplit_once(':')
                    .filter(|(_, port)| port.parse::<u16>().is_ok())
                    .map_or(host, |(host, _)| host);

                let host = host.trim_start_matches('[').trim_end_matches(']');
                if !host.is_empty() && !is_loopback_host(host) {
                    self.add_warning("auth.http.url sends passwords unencrypted to another machine; use https://");
                }
            }
        }
    }
}
