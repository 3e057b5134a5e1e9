//! Describes a node's configuration for operators, without secrets.

use rollcall_config::{Config, KEYS, LoadedConfig, SecretUrl};
use rollcall_contracts::{ListenerStatus, NodeSetting};

/// Returns every key, with the limits that a preset implies.
#[must_use]
pub fn effective_settings(loaded: &LoadedConfig) -> Vec<NodeSetting> {
    let mut shown = loaded.clone();
    shown.config.telemetry.otlp_endpoint = SecretUrl::new(&loaded.config.telemetry.otlp_endpoint).redacted();

    let configured = shown.entries();
    shown.config.limits = loaded.config.limits.effective();

    let settings = shown.entries().into_iter().zip(configured).map(|(entry, configured)| NodeSetting {
        origin: if entry == configured { entry.origin.to_string() } else { "limits.preset".to_owned() },
        description: description(&entry.path).to_owned(),
        key: entry.path,
        value: entry.value,
        ignored: None,
    });

    settings.collect()
}

fn description(path: &str) -> &'static str {
    let without_index = match (path.split_once('['), path.split_once(']')) {
        (Some((list, _)), Some((_, field))) => format!("{list}[]{field}"),
        _ => path.to_owned(),
    };
    KEYS.iter().find(|key| key.path == without_index).map_or("", |key| key.description)
}

/// Returns the enabled listeners, without connections.
pub(super) fn listeners(config: &Config) -> Vec<ListenerStatus> {
    let enabled = config.listeners.client_facing().into_iter().chain([("mesh", config.listeners.mesh)]);
    let statuses = enabled.map(|(name, address)| ListenerStatus {
        name: name.to_owned(),
        address: address.to_string(),
        tls: match name {
            "admin" => config.listeners.admin_tls,
            _ => matches!(name, "mqtts" | "wss" | "quic" | "https" | "mesh"),
        },
        accepting: true,
        connections: matches!(name, "mqtt" | "mqtts" | "ws" | "wss" | "quic").then_some(0),
    });

    statuses.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_config::{BootstrapUser, Preset, Secret, SecretPair};

    fn settings(change: impl FnOnce(&mut Config)) -> Vec<NodeSetting> {
        let mut config = Config::default();
        change(&mut config);
        effective_settings(&LoadedConfig { config, origins: Default::default(), warnings: Vec::new() })
    }

    #[test]
    fn every_key_is_described_and_no_secret_is_shown() {
        let all = settings(|config| {
            let secret = || Some(Secret::new("hunter2"));
            config.cluster.secret = secret();
            config.auth.jwt.secret = secret();
            config.auth.admin_password = secret();
            config.auth.bootstrap_users = vec![BootstrapUser { password: secret(), ..BootstrapUser::default() }];

            config.auth.http.headers = vec![SecretPair::new("Authorization=hunter2")];
            config.auth.http.url = SecretUrl::new("https://ada:hunter2@id.example");
            config.auth.jwks.url = SecretUrl::new("https://id.example?key=hunter2");
            config.telemetry.otlp_endpoint = "https://ada:hunter2@traces.example?key=hunter2".to_owned();
        });

        assert!(!format!("{all:?}").contains("hunter2"));
        assert!(all.iter().all(|setting| !setting.description.is_empty() && setting.origin == "default"));
    }

    #[test]
    fn a_limit_that_a_preset_sets_is_shown() {
        let all = settings(|config| config.limits.preset = Preset::Tdmq);
        let limit = all.iter().find(|setting| setting.key == "limits.connects_per_second").unwrap();
        assert_eq!(limit.origin, "limits.preset");
    }
}
