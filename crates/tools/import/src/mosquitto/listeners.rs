//! Chooses the Mosquitto listeners that a node can replace. A node has one listener per transport, and all of them
//! share users, policies and the certificate.

use super::config::{Block, MosquittoConfig, SECURITY_KEYS, Section};
use crate::Report;
use crate::files::first_word;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const IDENTITY_KEYS: &[&str] = &["use_identity_as_username", "use_username_as_clientid"];
/// These do not concern a client whose certificate is its login.
const PASSWORD_KEYS: &[&str] = &["use_identity_as_username", "password_file", "allow_anonymous"];
const TLS_KEYS: &[&str] = &["certfile", "keyfile", "cafile", "require_certificate"];
/// A listener without one of these would accept more clients or expose more topics.
const UNSUPPORTED_KEYS: &[&str] = &["mount_point", "psk_hint", "crlfile", "bind_interface"];

pub(super) struct Listeners<'a> {
    /// The addresses by their key in `[listeners]`.
    pub(super) addresses: BTreeMap<&'static str, SocketAddr>,
    pub(super) imported: Vec<&'a Block>,
    /// The keys of the listeners that require a PROXY protocol header.
    pub(super) proxied: Vec<&'static str>,
    pub(super) tls: Option<&'a Section>,
    /// The settings of the broker and of one imported listener, which has passwords if any has.
    pub(super) security: Section,
    pub(super) anonymous: bool,
    /// True if certificates are the logins of the TLS listeners, while the others have passwords.
    pub(super) has_mixed_logins: bool,
}

pub(super) fn translate<'a>(config: &'a MosquittoConfig, report: &mut Report) -> Listeners<'a> {
    let mut addresses = BTreeMap::new();
    let mut imported = Vec::<&Block>::new();
    let mut tls = None;
    let mut proxied = Vec::new();

    // Of two listeners that conflict, the one that devices can reach is kept.
    let mut by_priority: Vec<&Block> = config.listeners.iter().collect();
    by_priority.sort_by_key(|listener| check(listener).is_ok_and(|address| address.ip().is_loopback()));
    for listener in by_priority {
        let settings = &listener.settings;
        let has_tls = settings.get("certfile").is_some();
        let transport = match (settings.value("protocol") == Some("websockets"), has_tls) {
            (false, false) => "mqtt",
            (false, true) => "mqtts",
            (true, false) => "ws",
            (true, true) => "wss",
        };

        let checked = check(listener).and_then(|address| {
            if addresses.contains_key(transport) {
                Err(format!("a node has only one {transport} listener"))
            } else if let Some(key) = imported.iter().find_map(|other| access_difference(&other.settings, settings)) {
                Err(format!("its {key} differs from an imported listener's, and all listeners share access rules"))
            } else if let Some(key) = tls.filter(|_| has_tls).and_then(|first| difference(first, settings, TLS_KEYS)) {
                Err(format!("its {key} differs from that of the first TLS listener"))
            } else {
                Ok(address)
            }
        });

        match checked {
            Ok(address) => {
                addresses.insert(transport, address);
                imported.push(listener);

                if let Some(setting) = settings.get("enable_proxy_protocol") {
                    proxied.push(transport);
                    report.differs(&setting.at, "only listeners.trusted_proxies may connect; add your proxies to it");
                }

                tls = tls.or(has_tls.then_some(settings));
                if let Some(reason) = lost_ipv6(config, listener, transport, address) {
                    report.differs(&listener.at, reason);
                }
            }
            Err(why) => report.skipped(&listener.at, format!("the listener is not imported: {why}")),
        }
    }

    let with_passwords = imported.iter().copied().find(|one| !one.settings.is_true("use_identity_as_username"));
    let has_mixed_logins = with_passwords.is_some() && tls.is_some_and(logs_in_by_certificate);

    let first = with_passwords.or(imported.first().copied()).or(config.listeners.first());
    let own = first.iter().flat_map(|listener| &listener.settings.0);
    let security = Section(config.broker.0.iter().chain(own).cloned().collect());
    let anonymous = match security.value("allow_anonymous") {
        // Mosquitto rejects a client without a user name then.
        _ if security.is_true("use_username_as_clientid") => false,
        Some(value) => value == "true" && !security.is_true("use_identity_as_username"),
        None => config.is_local_only && security.get("password_file").is_none(),
    };

    Listeners { addresses, imported, proxied, tls, security, anonymous, has_mixed_logins }
}

fn logs_in_by_certificate(settings: &Section) -> bool {
    settings.get("certfile").is_some()
        && settings.is_true("require_certificate")
        && settings.is_true("use_identity_as_username")
}

/// Returns a key that keeps two listeners from sharing their logins and rules.
fn access_difference(one: &Section, other: &Section) -> Option<&'static str> {
    // No client of a listener without TLS has a certificate, and every client of the other has one.
    let is_separate = |tls: &Section, plain: &Section| {
        logs_in_by_certificate(tls) && plain.get("certfile").is_none() && !plain.is_true("use_identity_as_username")
    };

    let mut keys = [SECURITY_KEYS, IDENTITY_KEYS].concat();
    if is_separate(one, other) || is_separate(other, one) {
        keys.retain(|key| !PASSWORD_KEYS.contains(key));
    }

    difference(one, other, &keys)
}

/// Without an IP address, Mosquitto listens on both IP versions. The translation does not, because a node fails to
/// start with `[::]` on a host without IPv6.
fn lost_ipv6(config: &MosquittoConfig, listener: &Block, transport: &str, address: SocketAddr) -> Option<String> {
    let (_, host) = first_word(listener.value.trim_ascii());
    let port = address.port();
    let advice = match host {
        _ if listener.settings.value("socket_domain") == Some("ipv4") => return None,
        "" => format!("to accept both, set listeners.{transport} = \"[::]:{port}\""),
        _ if host == "localhost" || config.is_local_only => "clients must connect to 127.0.0.1, not ::1".to_owned(),
        _ => return None,
    };

    Some(format!("Mosquitto accepts IPv6 clients here, but {address} accepts only IPv4; {advice}"))
}

/// Returns the first of the keys whose values differ. An unset option equals `false`.
fn difference<'k>(one: &Section, other: &Section, keys: &[&'k str]) -> Option<&'k str> {
    keys.iter().copied().find(|key| one.value(key).unwrap_or("false") != other.value(key).unwrap_or("false"))
}

/// Returns true if the user name is the certificate name in a PROXY protocol header.
pub(super) fn takes_name_from_proxy(settings: &Section) -> bool {
    settings.value("enable_proxy_protocol") == Some("2")
        && settings.is_true("use_identity_as_username")
        && settings.get("certfile").is_none()
}

/// Returns the listener's address, or why no listener can replace it.
fn check(listener: &Block) -> Result<SocketAddr, String> {
    let settings = &listener.settings;
    let unsupported = UNSUPPORTED_KEYS.iter().copied().find(|key| settings.get(key).is_some());
    if let Some(key) = unsupported.or(Some("use_subject_as_username").filter(|key| settings.is_true(key))) {
        return Err(format!("Rollcall does not support {key}"));
    }

    if settings.get("certfile").is_some() != settings.get("keyfile").is_some() {
        return Err("TLS needs both certfile and keyfile".to_owned());
    }

    // With these logins, x509 is the only authenticator, so a client needs both TLS and a certificate.
    let by_proxy = takes_name_from_proxy(settings);
    if !by_proxy && settings.is_true("proxy_protocol_v2_require_tls") {
        return Err("Rollcall does not support proxy_protocol_v2_require_tls; require TLS in the proxy".to_owned());
    }

    if !by_proxy
        && settings.is_true("require_certificate")
        && settings.get("cafile").and(settings.get("certfile")).is_none()
    {
        return Err("require_certificate needs certfile and cafile; combine the files of capath into one".to_owned());
    }

    let (port, host) = first_word(listener.value.trim_ascii());
    if port == "0" && !host.is_empty() {
        return Err("Rollcall does not listen on Unix sockets".to_owned());
    }

    let port = port.parse().ok().filter(|port| *port != 0).ok_or("the port must be a number from 1 to 65535")?;
    let ip: IpAddr = match host {
        "" => Ipv4Addr::UNSPECIFIED.into(),
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        _ => host.parse().map_err(|_| "replace the host name with an IP address")?,
    };

    Ok(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use crate::mosquitto::{Input, plan};
    use crate::testing::{MemoryFiles, findings};

    #[test]
    fn proxy_and_certificate_options_are_translated() {
        for (options, expected) in [
            ("enable_proxy_protocol 1", "proxy_protocol_listeners = [\"mqtt\"]"),
            (
                "enable_proxy_protocol 2\nrequire_certificate true\nuse_identity_as_username true",
                "proxy_certificate_name = true",
            ),
            ("certfile a\nkeyfile b\ncafile c\nrequire_certificate true", "client_certificate_v1 = true"),
        ] {
            let config = format!("listener 1883\n{options}");
            let input = Input { config: Some("m.conf".as_ref()), ..Input::default() };
            let written = plan(&MemoryFiles(&[("m.conf", config.as_str())]), &input).unwrap().configuration.unwrap();
            assert!(written.contains(expected), "{written}");
        }
    }

    #[test]
    fn a_listener_for_certificates_is_imported_beside_one_for_passwords() {
        let plain = "listener 1883\npassword_file users\n";
        let tls =
            "listener 8883\ncertfile a\nkeyfile b\ncafile c\nrequire_certificate true\nuse_identity_as_username true\n";

        for config in [format!("{plain}{tls}"), format!("per_listener_settings true\n{tls}{plain}")] {
            let input = Input { config: Some("m.conf".as_ref()), clear_passwords: true, ..Input::default() };
            let planned = plan(&MemoryFiles(&[("m.conf", config.as_str()), ("users", "ada:secret")]), &input).unwrap();
            assert_eq!(planned.users.len(), 1, "{config}");

            let written = planned.configuration.unwrap();
            for expected in ["0.0.0.0:1883", "0.0.0.0:8883", "client_ca_file", r#"authenticators = ["x509", "users"]"#]
            {
                assert!(written.contains(expected), "{written}");
            }
        }
    }

    #[test]
    fn certificates_from_a_proxy_and_from_tls_enable_no_passwords() {
        let logins = "require_certificate true\nuse_identity_as_username true";
        let config = format!(
            "listener 1883\nenable_proxy_protocol 2\n{logins}\nlistener 8883\ncertfile a\nkeyfile b\ncafile c\n{logins}"
        );
        let input = Input { config: Some("m.conf".as_ref()), ..Input::default() };

        let written = plan(&MemoryFiles(&[("m.conf", config.as_str())]), &input).unwrap().configuration.unwrap();
        assert!(written.contains("authenticators = [\"x509\"]"), "{written}");
    }

    #[test]
    fn a_listener_that_loses_ipv6_is_reported() {
        for (config, is_lost) in [
            ("listener 1883", true),
            ("port 1883", true),
            ("listener 1883 localhost", true),
            ("listener 1883 0.0.0.0", false),
            ("listener 1883 ::", false),
            ("listener 1883\nsocket_domain ipv4", false),
        ] {
            let input = Input { config: Some("m.conf".as_ref()), ..Input::default() };
            let report = findings(&plan(&MemoryFiles(&[("m.conf", config)]), &input).unwrap());
            assert_eq!(report.contains("IPv6"), is_lost, "{config}: {report}");
        }
    }
}
