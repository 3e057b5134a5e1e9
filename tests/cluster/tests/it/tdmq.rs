//! The TDMQ-compatible API, called by the published SDKs.

use crate::interop::output_of;
use crate::rules::{api, put_rule as put};
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::{Cluster, binary, tools};
use serde_json::{Value, json};
use std::process::Command;

const SECRET_KEY: &str = "a-secret-key-of-the-scenario";

#[test]
fn the_python_sdk_calls_every_action() {
    call_every_action(&[]);
}

#[test]
fn the_sdks_for_java_node_and_go_call_every_action() {
    let directory = binary::workspace_root().join("target/tdmq-sdks");
    let is_installed = directory.join("checksum").is_file();
    if tools::available("the TDMQ SDKs", "tests/cluster/clients/tdmq-sdks/install", is_installed) {
        let directory = directory.display();
        call_every_action(&["java", "-cp", &format!("{directory}:{directory}/jars/*"), "Relay"]);
        call_every_action(&["node", &format!("{directory}/relay.mjs")]);
        call_every_action(&[&format!("{directory}/relay")]);
    }
}

fn call_every_action(relay: &[&str]) {
    let python = tools::python_with("tencentcloud.mqtt, cryptography, paho.mqtt.client");
    if !tools::available("the TDMQ SDK", "the packages in tests/cluster/clients/requirements.txt", python.is_some()) {
        return;
    }

    let cluster = Cluster::beside_others();
    for role in ["admin", "viewer"] {
        put(&cluster, &format!("access-keys/{role}"), &json!({"secret_key": SECRET_KEY, "role": role}));
    }

    put(&cluster, "history/default", &json!({"filters": ["fleet/#"]}));

    let node = cluster.nodes[0].addresses;
    let mut script = Command::new(python.unwrap());
    script.arg(binary::workspace_root().join("tests/cluster/clients/tdmq.py"));
    script.args([&node.admin.to_string(), SECRET_KEY, &node.mqtt.port().to_string(), USER.0, USER.1]);
    script.args(relay).env("PYTHONDONTWRITEBYTECODE", "1");
    assert_eq!(output_of(&mut script), "61 actions succeeded, 19 are unsupported\n");

    let audit = api(&cluster, 0, "GET", "audit?limit=1000", &Value::Null).text();
    assert!(audit.contains("key:admin") && !audit.contains(SECRET_KEY), "{audit}");
}
