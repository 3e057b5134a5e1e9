//! The ports of a node that commands connect to, so that an error can name the right one.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Admin,
    Data,
    Mqtt,
}

impl Port {
    pub(crate) fn default_url(self) -> &'static str {
        match self {
            Port::Admin => "http://127.0.0.1:8081",
            Port::Data => "http://127.0.0.1:8080",
            Port::Mqtt => "mqtt://127.0.0.1:1883",
        }
    }

    /// Returns the option of `rollcall context set` that saves this address.
    pub(crate) fn context_option(self) -> &'static str {
        match self {
            Port::Admin => "--admin-url",
            Port::Data => "--data-url",
            Port::Mqtt => "--mqtt-url",
        }
    }

    /// Returns the end of an error message for a command that needs this port and reached another.
    pub(crate) fn advice(self) -> &'static str {
        match self {
            Port::Admin => "management commands use the admin port (listeners.admin, 8081 by default)",
            Port::Data => "`status` and `watch` use the data port (listeners.http, 8080 by default)",
            Port::Mqtt => "`pub` and `sub` use the MQTT port (listeners.mqtt, 1883 by default, or listeners.mqtts)",
        }
    }
}
