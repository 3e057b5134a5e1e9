//! Checks the resources and the report for Mosquitto's bridges.

use super::{is_bridge_resource, is_earlier_import};
use crate::Plan;
use crate::mosquitto::{Input, plan};
use crate::testing::{MemoryFiles, findings};
use serde_json::json;

fn import(config: &str) -> Plan {
    plan(&MemoryFiles(&[("m.conf", config)]), &Input { config: Some("m.conf".as_ref()), ..Input::default() }).unwrap()
}

#[test]
fn a_bridge_becomes_a_source_and_a_sink_on_its_connection() {
    let plan = import(
        "connection to-hq\naddress hq:1884\nremote_username edge\nremote_password hunter2 x\n\
         topic up/# out 1 \"\" site/1/\ntopic cmd/# in\ntopic $SYS/# out\ntopic # in 1 a/ b/\nremote_clientid gate\n",
    );
    let paths: Vec<_> = plan.resources.iter().map(|resource| format!("{}/{}", resource.kind, resource.name)).collect();
    assert_eq!(paths, ["sources/bridge-to-hq.in.1", "sinks/bridge-to-hq.out", "rules/bridge-to-hq.out.1"]);

    let [source, sink, rule] = [0, 1, 2].map(|index| &plan.resources[index].body);
    let expected = json!({
        "type": "mqtt", "url": "mqtt://hq:1884", "version": "3.1.1", "username": "edge", "password": "hunter2 x",
        "client_id": "gate", "bridge": true, "drop_point_to_point": true, "filters": ["cmd/#", "b/#"],
        "prefixes": [{"filter": "b/#", "remove": "b/", "add": "a/"}],
        "notification": {"topic": "$SYS/broker/connection/gate/state", "retain": true},
    });

    assert_eq!(*source, expected);
    assert_eq!(sink["source"], "bridge-to-hq.in.1");
    assert_eq!(sink["prefixes"], json!([{"filter": "up/#", "remove": "", "add": "site/1/"}]));
    assert_eq!(rule["sql"], "SELECT * FROM \"up/#\"");
    assert!(
        plan.resources.iter().all(|resource| is_bridge_resource(&resource.name)) && !is_bridge_resource("bridge-up")
    );
    assert!(findings(&plan).contains("m.conf:8: differs: incoming messages for +/p2p/+/#"));
    assert!(findings(&plan).contains("m.conf:7: skipped") && !findings(&plan).contains("hunter2"));
}

#[test]
fn a_cloud_bridge_keeps_its_client_id_and_uses_no_extension() {
    let plan = import(
        "connection cloud\naddress cloud.example:443\nbridge_alpn mqtt\nclientid thing\ncleansession true\n\
         notifications false\ntry_private false\nbridge_outgoing_retain false\nkeepalive_interval 30\n\
         topic $aws/things/thing/# both 1\n",
    );

    let expected = json!({
        "type": "mqtt", "url": "mqtt://cloud.example:443", "version": "3.1.1", "client_id": "thing", "keep_alive_s": 30,
        "clean_session": true, "drop_point_to_point": true, "filters": ["$aws/things/thing/#"],
        "prefixes": [{"filter": "$aws/things/thing/#", "remove": "$aws", "add": "$aws"}],
    });
    assert_eq!(plan.resources[0].body, expected);
    assert_eq!(plan.resources[1].body["clear_retain"], true);
    assert!(findings(&plan).contains("m.conf:3: skipped: bridge_alpn"));
}

#[test]
fn another_line_or_bridge_renames_no_sink_or_source() {
    let bridge = "connection b.1\naddress hq\ntopic t/# out 1 \"\" b/\ntopic c/# in 1 b/ \"\"\n";
    let more = format!("connection b:1\naddress x\ntopic x\n{bridge}topic u/# out 1 \"\" a/\ntopic d/# in 1 a/ \"\"\n");
    let [before, after] = [bridge, &more].map(|config| import(config).resources);
    assert_eq!((before.len(), after.len()), (3, 5));
    assert!(before.iter().zip(&after[2..]).all(|(one, other)| one.name == other.name));
}

#[test]
fn a_sink_for_one_prefix_belongs_to_an_earlier_import() {
    let stored = ["bridge-to-hq.out-ec8ff318", "bridge-to-hq.out", "bridge-other.out-ec8ff318"];
    assert_eq!(stored.map(|name| is_earlier_import(name, "bridge-to-hq.in.1")), [true, false, false]);
}

#[test]
fn an_out_line_cancels_an_earlier_subscription_to_its_remote_filter() {
    let config = "connection hq\naddress hq\ntopic b out\ntopic a in\ntopic b in\ntopic a out 1 site/\n";
    let plan = import(config);
    assert_eq!(plan.resources[0].body["filters"], json!(["b"]));
    assert!(findings(&plan).contains("m.conf:6: differs: Mosquitto unsubscribes"));
    let kept = import(&format!("{config}bridge_attempt_unsubscribe false\n"));
    assert_eq!(kept.resources[0].body["filters"], json!(["a", "b"]));
}

#[test]
fn further_addresses_become_fallbacks() {
    let plan = import("connection hq\naddresses a b:1884 c\ntopic t both\n");
    for resource in &plan.resources[..2] {
        assert_eq!(resource.body["fallback_urls"], json!(["mqtt://b:1884", "mqtt://c:1883"]));
    }
}
