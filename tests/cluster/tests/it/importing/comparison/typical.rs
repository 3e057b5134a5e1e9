//! Small configurations of the kinds that are common in public. A local Mosquitto without TLS stands in for a cloud.

use super::case::Case;

/// Home Assistant reads everything, and each device announces itself and uses its own topics.
pub(super) fn home_assistant() -> Case {
    let acl = "user homeassistant\ntopic readwrite #\n\
               user plugs\ntopic read homeassistant/status\ntopic write tasmota/discovery/#\n\
               user panel\ntopic read #\ntopic deny cmnd/#\n\
               pattern write homeassistant/+/%c/config\npattern write tele/%c/#\npattern read cmnd/%c/#\n";

    Case {
        name: "Home Assistant".into(),
        settings: "protocol mqtt\nallow_anonymous false\nmax_queued_messages 8192\nlog_timestamp true\n".into(),
        has_passwords: true,
        acl: acl.into(),
        clients: vec![("homeassistant", "core"), ("plugs", "kettle"), ("plugs", "kettle/POWER"), ("panel", "hall")],
        topics: &[
            "tele/kettle/LWT",
            "cmnd/kettle/POWER",
            "homeassistant/status",
            "homeassistant/switch/kettle/config",
            "tasmota/discovery/020000000001/config",
        ],
        ..Case::default()
    }
}

/// An open broker in an outbuilding, which the main broker sees under another base topic.
pub(super) fn zigbee2mqtt() -> Case {
    Case {
        name: "Zigbee2MQTT".into(),
        settings: "allow_anonymous true\n".into(),
        bridge: "topic # both 0 zigbee2mqtt/ garage/\ntopic homeassistant/# out\ntopic homeassistant/status in\n"
            .into(),
        clients: vec![("DVES_USER", "plug"), ("", "zigbee2mqtt")],
        topics: &[
            "zigbee2mqtt/bridge/state",
            "zigbee2mqtt/T\u{fc}r links",
            "garage/Ceiling lamp/set",
            "homeassistant/status",
            "homeassistant/light/0x01/light/config",
        ],
        ..Case::default()
    }
}

pub(super) fn aws_iot() -> Case {
    let bridge = "bridge_protocol_version mqttv311\nclientid gateway\ncleansession true\nnotifications false\n\
                  start_type automatic\ntry_private false\n\
                  topic readings/# out 1\ntopic orders/# in 1\ntopic chat both 1\n\
                  topic $aws/things/+/shadow/update out 1\ntopic $aws/things/+/shadow/update/delta in 1\n\
                  topic # out 1 ingest/ $aws/rules/store/\n";

    Case {
        name: "AWS IoT".into(),
        has_passwords: true,
        bridge: bridge.into(),
        clients: vec![("pump", "pump"), ("panel", "panel")],
        topics: &[
            "readings/pump",
            "orders/pump",
            "chat",
            "ingest/pump",
            "$aws/things/pump/shadow/update",
            "$aws/things/pump/shadow/update/delta",
        ],
        ..Case::default()
    }
}

pub(super) fn azure_iot_hub() -> Case {
    let bridge = "bridge_protocol_version mqttv311\nremote_clientid gateway\ntry_private false\nnotifications false\n\
                  remote_username hub.example/gateway/?api-version=2021-04-12\n\
                  remote_password SharedAccessSignature sr=hub.example&sig=secret-signature&se=1\n\
                  bridge_attempt_unsubscribe false\nbridge_outgoing_retain false\n\
                  topic \"\" out 1 telemetry devices/gateway/messages/events/\n\
                  topic # in 1 commands/ devices/gateway/messages/devicebound/\n\
                  topic $iothub/methods/POST/# in 0\ntopic $iothub/methods/res/# out 0\n";

    Case {
        name: "Azure IoT Hub".into(),
        has_passwords: true,
        acl: "user agent\ntopic #\ntopic $iothub/#\nuser meter\ntopic write telemetry\ntopic read commands/#\n".into(),
        bridge: bridge.into(),
        clients: vec![("agent", "agent"), ("meter", "meter")],
        topics: &[
            "telemetry",
            "devices/gateway/messages/devicebound/%24.mid=7&kind=reset",
            "$iothub/methods/POST/reboot/?$rid=1",
            "$iothub/methods/res/200/?$rid=1",
        ],
        ..Case::default()
    }
}
