//! Reads `mosquitto.conf` and its included files, and assigns each setting to the broker, a listener or a bridge.

use crate::files::{first_word, lookalike_hint};
use crate::{Files, Location, Report, TextFile};
use std::path::{Path, PathBuf};

/// These belong to a listener if `per_listener_settings` is true, and otherwise to the broker.
pub(super) const SECURITY_KEYS: &[&str] =
    &["password_file", "acl_file", "allow_anonymous", "psk_file", "plugin", "auth_plugin"];
#[rustfmt::skip]
const LISTENER_KEYS: &[&str] = &[
    "protocol", "cafile", "capath", "certfile", "keyfile", "crlfile", "require_certificate", "use_identity_as_username",
    "use_subject_as_username", "use_username_as_clientid", "mount_point", "psk_hint", "bind_interface",
    "max_connections", "max_topic_alias", "socket_domain", "enable_proxy_protocol", "proxy_protocol_v2_require_tls",
];
#[rustfmt::skip]
const BROKER_KEYS: &[&str] = &[
    "per_listener_settings", "clientid_prefixes", "global_plugin", "max_inflight_messages", "max_queued_messages",
    "max_queued_bytes", "max_packet_size", "message_size_limit", "max_keepalive", "persistent_client_expiration",
    "queue_qos0_messages", "sys_interval",
];
#[rustfmt::skip]
const BRIDGE_KEYS: &[&str] = &[
    "address", "addresses", "topic", "remote_username", "remote_password", "username", "password",
    "bridge_protocol_version", "bridge_cafile", "bridge_capath", "bridge_certfile", "bridge_keyfile", "bridge_psk",
    "bridge_tls_use_os_certs", "try_private", "clientid", "remote_clientid", "cleansession", "keepalive_interval",
    "notifications", "notifications_local_only", "notification_topic", "bridge_outgoing_retain",
    "bridge_max_packet_size", "bridge_alpn", "bridge_insecure", "start_type", "bridge_attempt_unsubscribe",
];
#[rustfmt::skip]
const BOOLEAN_KEYS: &[&str] = &[
    "per_listener_settings", "allow_anonymous", "require_certificate", "use_identity_as_username",
    "use_subject_as_username", "use_username_as_clientid", "queue_qos0_messages", "bridge_tls_use_os_certs",
    "cleansession", "notifications", "notifications_local_only", "bridge_outgoing_retain", "bridge_insecure",
    "bridge_attempt_unsubscribe",
    "try_private", "proxy_protocol_v2_require_tls",
];

/// No `Debug`, because the value may be a bridge's password.
#[derive(Clone)]
pub(super) struct Setting {
    pub(super) at: Location,
    pub(super) key: String,
    pub(super) value: String,
    /// The directory of the main configuration file.
    directory: PathBuf,
}

impl Setting {
    /// Mosquitto resolves a relative path against its working directory, which is unknown. The directory of the
    /// configuration file takes its place.
    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(&self.value)
    }
}

/// Settings in file order.
#[derive(Clone, Default)]
pub(super) struct Section(pub(super) Vec<Setting>);

impl Section {
    /// Returns the last setting with this key.
    pub(super) fn get(&self, key: &str) -> Option<&Setting> {
        self.0.iter().rfind(|setting| setting.key == key)
    }

    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.get(key).map(|setting| setting.value.as_str())
    }

    pub(super) fn is_true(&self, key: &str) -> bool {
        self.value(key) == Some("true")
    }
}

/// A `listener` or `connection` line, and the settings that belong to it.
pub(super) struct Block {
    pub(super) at: Location,
    pub(super) value: String,
    pub(super) settings: Section,
}

pub(super) struct MosquittoConfig {
    pub(super) at: Location,
    pub(super) broker: Section,
    /// Never empty: without a listener, Mosquitto listens on loopback.
    pub(super) listeners: Vec<Block>,
    pub(super) is_local_only: bool,
    pub(super) bridges: Vec<Block>,
}

impl MosquittoConfig {
    pub(super) fn read(files: &dyn Files, path: &Path, report: &mut Report) -> Result<MosquittoConfig, String> {
        let file = TextFile::read(files, path)?;
        let directory = path.with_file_name("");
        if file.text.trim().is_empty() {
            return Err(format!("{} is empty, so every topic would be allowed; check the file", file.whole()));
        }

        let mut settings = Vec::new();
        for setting in parse(&file, &directory)? {
            if setting.key == "include_dir" {
                settings.extend(include(files, &setting)?);
            } else {
                settings.push(setting);
            }
        }

        Ok(MosquittoConfig::group(file.whole(), settings, report))
    }

    fn group(at: Location, settings: Vec<Setting>, report: &mut Report) -> MosquittoConfig {
        let per_listener = settings.iter().any(|one| one.key == "per_listener_settings" && one.value == "true");
        let mut broker = Section::default();
        let mut default_listener = Section::default();
        let mut listeners = Vec::<Block>::new();

        let mut bridges = Vec::<Block>::new();
        for setting in settings {
            let key = setting.key.as_str();
            let block = || Block { at: setting.at.clone(), value: setting.value.clone(), settings: Section::default() };
            if key == "listener" {
                listeners.push(block());
            } else if key == "connection" {
                bridges.push(block());
            } else if key == "port" || key == "bind_address" {
                default_listener.0.push(setting);
            } else if LISTENER_KEYS.contains(&key) || (per_listener && SECURITY_KEYS.contains(&key)) {
                listeners.last_mut().map_or(&mut default_listener, |listener| &mut listener.settings).0.push(setting);
            } else if BROKER_KEYS.contains(&key) || SECURITY_KEYS.contains(&key) {
                broker.0.push(setting);
            } else if let Some(bridge) = bridges.last_mut().filter(|_| BRIDGE_KEYS.contains(&key)) {
                bridge.settings.0.push(setting);
            } else {
                report.skipped(&setting.at, format!("{key}: {}", unsupported(key)));
            }
        }

        let address = default_listener.get("port").or(default_listener.get("bind_address")).map(|one| one.at.clone());
        let is_local_only = address.is_none() && listeners.is_empty();
        if address.is_some() || is_local_only {
            let host = default_listener.value("bind_address").unwrap_or(if is_local_only { "127.0.0.1" } else { "" });
            let value = format!("{} {host}", default_listener.value("port").unwrap_or("1883"));
            listeners.insert(0, Block { at: address.unwrap_or_else(|| at.clone()), value, settings: default_listener });
        } else {
            for setting in &default_listener.0 {
                report.skipped(&setting.at, format!("{} belongs to no listener", setting.key));
            }
        }

        MosquittoConfig { at, broker, listeners, is_local_only, bridges }
    }
}

/// Reads the `.conf` files of a directory, in Mosquitto's order: byte by byte in upper case, and of two equal letters
/// the capital first.
fn include(files: &dyn Files, include_dir: &Setting) -> Result<Vec<Setting>, String> {
    let at = &include_dir.at;
    let directory = include_dir.path();
    let mut paths =
        files.list(&directory).map_err(|why| format!("{at}: cannot read {}: {why}", directory.display()))?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));

    paths.sort_by_cached_key(|path| {
        path.to_string_lossy().bytes().map(|byte| (byte.to_ascii_uppercase(), byte)).collect::<Vec<_>>()
    });

    let mut settings = Vec::new();
    for path in paths {
        settings.extend(parse(&TextFile::read(files, &path)?, &include_dir.directory)?);
    }

    Ok(settings)
}

fn parse(file: &TextFile, directory: &Path) -> Result<Vec<Setting>, String> {
    let parse_line = |(at, line): (Location, &str)| {
        let (key, mut value) = first_word(line);
        if value.is_empty() || !key.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-')) {
            return Err(format!("{at}: expected an option, a space and a value{}", lookalike_hint(line)));
        }

        if BOOLEAN_KEYS.contains(&key) {
            value = match first_word(value).0 {
                "true" | "1" => "true",
                "false" | "0" => "false",
                _ => return Err(format!("{at}: {key} must be true or false, without quotes")),
            };
        }

        Ok(Setting { at, key: key.to_owned(), value: value.to_owned(), directory: directory.to_owned() })
    };

    file.statements().map(parse_line).collect()
}

fn unsupported(key: &str) -> &'static str {
    match key {
        "include_dir" => "Mosquitto reads it only in the main file",
        "user" | "pid_file" => "the service manager handles this",
        _ if key.starts_with("persistence") || key.starts_with("autosave") => {
            "Rollcall always persists, in node.data_dir; copy retained messages with `rollcall import retained`"
        }
        _ if key.starts_with("log_") => "Rollcall logs to standard error; see telemetry.log_level",
        _ => "Rollcall has no such setting",
    }
}
