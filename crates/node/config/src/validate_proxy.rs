//! Rejects proxy settings that are incomplete, or with which no client could connect.

use crate::{
    sections::{
        auth::AuthConfig,
        authenticators::{Authenticator, UsernameFrom, X509Devices},
        listeners::ListenersConfig,
    },
    validate::Validator,
};
use rollcall_cluster::Network;

const TCP_LISTENERS: [&str; 4] = ["mqtt", "mqtts", "ws", "wss"];

impl Validator {
    pub(crate) fn check_proxies(&mut self, listeners: &ListenersConfig, auth: &AuthConfig) {
        let named = &listeners.proxy_protocol_listeners;
        let proxies = &listeners.trusted_proxies;
        for error in proxies.iter().filter_map(|proxy| Network::parse(proxy).err()) {
            self.add_error(format!("listeners.trusted_proxies: {error}"));
        }

        for name in named.iter().filter(|name| !TCP_LISTENERS.contains(&name.as_str())) {
            self.add_error(format!("listeners.proxy_protocol_listeners lists {name:?}; use mqtt, mqtts, ws or wss"));
        }

        if proxies.is_empty() && (listeners.proxy_certificate_name || !named.is_empty()) {
            self.add_error(
                "listeners.trusted_proxies is empty, so every PROXY protocol header would be rejected; add the \
                 addresses of the load balancers",
            );
        }

        if listeners.proxy_certificate_name {
            self.check_certificate_name(listeners, auth);
        } else if listeners.proxy_protocol && !proxies.is_empty() {
            self.add_warning(
                "listeners.proxy_protocol accepts a header from any address, regardless of \
                 listeners.trusted_proxies; replace it with listeners.proxy_protocol_listeners",
            );
        }
    }

    fn check_certificate_name(&mut self, listeners: &ListenersConfig, auth: &AuthConfig) {
        let has_header = listeners.proxy_protocol
            || listeners.proxy_protocol_listeners.iter().any(|name| name == "mqtt" || name == "ws");
        if !has_header {
            self.add_error(
                "listeners.proxy_certificate_name needs a PROXY protocol header; add \"mqtt\" or \"ws\" to \
                 listeners.proxy_protocol_listeners",
            );
        }

        if listeners.trusted_proxies.iter().any(|proxy| proxy.trim().ends_with("/0")) {
            self.add_warning(
                "listeners.trusted_proxies includes every address, so any client that reaches the node can claim any \
                 certificate name; list only the proxies",
            );
        }

        if !auth.authenticators.contains(&Authenticator::X509) {
            self.add_warning(
                "listeners.proxy_certificate_name logs no client in unless auth.authenticators has \"x509\"",
            );
        }

        if auth.authenticators.contains(&Authenticator::X509)
            && (auth.x509.username_from != UsernameFrom::CommonName || auth.x509.devices != X509Devices::Any)
        {
            self.add_error(
                "listeners.proxy_certificate_name provides only a common name; set auth.x509.username_from = \
                 \"common_name\" and auth.x509.devices = \"any\", or pass TLS through the proxy",
            );
        }
    }
}
