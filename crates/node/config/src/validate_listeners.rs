//! Rejects listeners that conflict, lack a certificate, or expose the node without authentication.

use crate::{
    config::Config,
    sections::{listeners::ListenerTls, node::Profile},
    validate::Validator,
};
use std::net::SocketAddr;

/// From the smallest size in RFC 6066 to the largest that TLS allows.
const TLS_RECORD_BYTES_RANGE: (u32, u32) = (512, 16_384);

impl Validator {
    pub(crate) fn check_listeners(&mut self, config: &Config) {
        let listeners = &config.listeners;
        let mut bound: Vec<(&str, SocketAddr)> = listeners.client_facing();

        // QUIC uses UDP, so it can share its port number with any other listener.
        bound.retain(|(key, _)| *key != "quic");
        bound.push(("mesh", listeners.mesh));
        for (index, (key, address)) in bound.iter().enumerate() {
            let clash = bound[..index].iter().find(|(_, other)| addresses_conflict(*address, *other));
            if let Some((other, _)) = clash {
                self.add_error(format!(
                    "listeners.{other} and listeners.{key} both use {address}; set different ports"
                ));
            }
        }

        let over_tls =
            [("mqtts", listeners.mqtts), ("wss", listeners.wss), ("quic", listeners.quic), ("https", listeners.https)];
        for (key, _) in over_tls.iter().filter(|(_, address)| address.is_some() && listeners.tls.is_empty()) {
            self.add_error(format!(
                "listeners.{key} needs a certificate; set cert_file and key_file in [[listeners.tls]]"
            ));
        }

        if listeners.admin_tls && listeners.tls.is_empty() {
            self.add_error("listeners.admin_tls needs a certificate; set cert_file and key_file in [[listeners.tls]]");
        }

        self.check_range("listeners.tls_record_bytes_max", listeners.tls_record_bytes_max, TLS_RECORD_BYTES_RANGE);
        let is_guarded = listeners.admin_tls || listeners.admin_firewalled;
        if let Some(admin) = listeners.admin.filter(|admin| !admin.ip().is_loopback() && !is_guarded) {
            self.add_warning(format!(
                "listeners.admin is {admin} without TLS, so operators' passwords and tokens are sent \
                 unencrypted; set listeners.admin_tls = true, or restrict access to operators and probes and \
                 set ROLLCALL_ADMIN_FIREWALLED=true"
            ));
        }

        let authorities = |tls: &ListenerTls| {
            (
                tls.client_ca_file.clone(),
                tls.client_ca_registered,
                tls.client_certificate_optional,
                tls.client_certificate_v1,
            )
        };

        if listeners.https.is_some()
            && listeners.tls.windows(2).any(|pair| authorities(&pair[0]) != authorities(&pair[1]))
        {
            self.add_error(
                "listeners.https does not support different client certificate settings per server name; set \
                 the same client_ca_file, client_ca_registered, client_certificate_optional and client_certificate_v1 \
                 in every [[listeners.tls]], or turn listeners.https off",
            );
        }

        for (index, tls) in listeners.tls.iter().enumerate() {
            if let Some(first) = listeners.tls.iter().position(|other| other.shares_name_with(tls))
                && authorities(&listeners.tls[first]) != authorities(tls)
            {
                self.add_warning(format!(
                    "the client certificate settings of listeners.tls[{index}] are ignored for the names that it shares \
                     with listeners.tls[{first}]; give both the same settings"
                ));
            }

            if tls.client_certificate_v1 && tls.client_ca_file.is_none() && !tls.client_ca_registered {
                self.add_warning(format!(
                    "listeners.tls[{index}].client_certificate_v1 has no effect; set client_ca_file or \
                     client_ca_registered"
                ));
            }

            for (key, file) in [("cert_file", &tls.cert_file), ("key_file", &tls.key_file)] {
                if file.as_os_str().is_empty() {
                    self.add_error(format!("listeners.tls[{index}] is incomplete; set {key}"));
                }
            }
        }
    }

    /// Checks that listeners outside loopback require authentication.
    pub(crate) fn check_exposure(&mut self, config: &Config) {
        let outside = config.listeners.client_facing();
        let Some((key, address)) = outside.iter().find(|(_, address)| !address.ip().is_loopback()) else { return };
        let place = format!("listeners.{key} is {address}, which is not loopback");
        if config.node.profile == Profile::Conformance {
            self.add_error(format!(
                "{place}, and node.profile = \"conformance\" disables authentication; set it to \"default\""
            ));
        }

        if config.auth.anonymous && !config.auth.anonymous_outside_loopback {
            self.add_error(format!(
                "{place}, and auth.anonymous accepts clients without credentials; set auth.anonymous = false, \
                 or set auth.anonymous_outside_loopback = true and add policies for anonymous clients"
            ));
        } else if config.auth.bootstrap_users.is_empty() && config.auth.admin_password.is_none() {
            self.add_error(format!(
                "{place}, but no user is configured; set ROLLCALL_ADMIN_PASSWORD (or ROLLCALL_ADMIN_PASSWORD_FILE), or \
                 username and password in [[auth.bootstrap_users]]"
            ));
        }
    }
}

/// Returns true if two listeners cannot both be bound. Port 0 never conflicts, because the system picks a free port.
fn addresses_conflict(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() != 0 && a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}
