//! A Mosquitto configuration, with the clients and topics that probe it.

use rollcall_test_cluster::tools;
use std::path::{Path, PathBuf};
use std::{collections::BTreeSet, fmt::Write as _, fs, net::SocketAddr};

/// Markers are `$` topics, so that no wildcard of a case denies or maps them.
pub(super) const MARKER_LOCAL: &str = "$marker/local";
pub(super) const MARKER_OUT: &str = "$marker/out";
pub(super) const MARKER_IN: &str = "$marker/in";
pub(super) const PASSWORD: &str = "secret-of-all";

/// A user name, which is empty for an anonymous client, and a client id.
pub(super) type Client = (&'static str, &'static str);

#[derive(Default)]
pub(super) struct Case {
    pub(super) name: String,
    /// Lines of `mosquitto.conf`, without the listener and the paths.
    pub(super) settings: String,
    /// Whether a password file lists the users of `clients`.
    pub(super) has_passwords: bool,
    /// Empty for a broker without an ACL file.
    pub(super) acl: String,
    /// The lines of a bridge after its address. Empty for a broker without one.
    pub(super) bridge: String,
    /// Both brokers must accept these.
    pub(super) clients: Vec<Client>,
    /// Each client publishes to all of them, and so does a client of the remote broker.
    pub(super) topics: &'static [&'static str],
}

impl Case {
    /// Writes the files, with additional lines for the markers. Returns the path of `mosquitto.conf`.
    pub(super) fn write(&self, folder: &Path, local: SocketAddr, remote: SocketAddr) -> PathBuf {
        let [config_path, passwords_path, acl_path] =
            ["mosquitto.conf", "passwords", "acl"].map(|name| folder.join(name));
        let users: BTreeSet<&str> =
            self.clients.iter().map(|client| client.0).filter(|name| !name.is_empty()).collect();
        let mut passwords = String::new();

        let mut acl = format!("topic $marker/#\n{}", self.acl);
        for user in users {
            writeln!(passwords, "{user}:{PASSWORD}").unwrap();
            writeln!(acl, "user {user}\ntopic $marker/#").unwrap();
        }

        let mut config =
            format!("listener {} 127.0.0.1\nlog_type error\nuser root\nset_tcp_nodelay true\n", local.port());
        config.push_str(&self.settings);

        if self.has_passwords {
            fs::write(&passwords_path, passwords).unwrap();
            assert!(
                tools::run("mosquitto_passwd", &["-U", passwords_path.to_str().unwrap()]).unwrap().status.success()
            );
            writeln!(config, "password_file {}", passwords_path.display()).unwrap();
        }

        if !self.acl.is_empty() {
            fs::write(&acl_path, acl).unwrap();
            writeln!(config, "acl_file {}", acl_path.display()).unwrap();
        }

        if !self.bridge.is_empty() {
            writeln!(config, "connection remote\naddress {remote}\n{}", self.bridge).unwrap();
            writeln!(config, "topic {MARKER_OUT} out 1\ntopic {MARKER_IN} in 1").unwrap();
        }

        fs::write(&config_path, config).unwrap();
        config_path
    }
}
