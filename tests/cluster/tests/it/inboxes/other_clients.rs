//! paho, MQTT.js and a Mosquitto bridge exchange numbers at QoS 2 while each node is restarted in turn.

use super::devices::{WITHIN, stop};
use crate::common::{Process, call};
use crate::interop::DONE_WITHIN;
use rollcall_test_cluster::config::{OPERATOR, USER};
use rollcall_test_cluster::{Cluster, binary, deadline, ports, tools};
use serde_json::Value;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// So many numbers arrive before each restart, and after the last.
const BETWEEN_RESTARTS: usize = 20;

/// A program of `clients/` with a publisher and a subscriber.
struct Pair {
    name: &'static str,
    process: Process,
    output: PathBuf,
}

impl Pair {
    fn start(name: &'static str, command: &mut Command, heard_as: &str, ports: &[u16], folder: &Path) -> Pair {
        let output = folder.join(name);
        command.args([name, heard_as, USER.0, USER.1]).args(ports.iter().map(u16::to_string));
        let child = command.stdin(Stdio::piped()).stdout(File::create(&output).unwrap()).spawn().unwrap();
        Pair { name, process: Process(child), output }
    }

    fn lines(&self) -> Vec<String> {
        std::fs::read_to_string(&self.output).unwrap().lines().map(str::to_owned).collect()
    }

    fn assert_each_came_once(mut self) {
        drop(self.process.0.stdin.take());
        assert!(self.process.ended(DONE_WITHIN).success(), "{}", self.name);
        let mut heard: Vec<usize> = self.lines().iter().map(|line| line.parse().unwrap()).collect();
        let sent = heard.pop().unwrap();
        let times = |number: usize| heard.iter().filter(|one| **one == number).count();
        let wrong: Vec<_> = (0..sent).map(|number| (number, times(number))).filter(|(_, times)| *times != 1).collect();
        assert!(wrong.is_empty(), "{}: of {sent} numbers, these came so many times: {wrong:?}", self.name);
    }
}

fn all_go_on(pairs: &[Pair]) {
    let before: Vec<usize> = pairs.iter().map(|pair| pair.lines().len()).collect();
    for (pair, before) in pairs.iter().zip(before) {
        deadline::until(&format!("{} goes on", pair.name), DONE_WITHIN, || match pair.lines().len() {
            heard if heard >= before + BETWEEN_RESTARTS => Ok(()),
            heard => Err(format!("it has heard {heard}")),
        });
    }
}

fn script(interpreter: &Path, name: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.arg(binary::workspace_root().join("tests/cluster/clients").join(name));
    command
}

/// A Mosquitto that sends `bridge` to the cluster over one connection, and gets it as `back/bridge` over another.
fn bridge(cluster: &Cluster, port: u16, folder: &Path) -> Process {
    let mut addresses: Vec<String> = cluster.nodes.iter().map(|node| node.addresses.mqtt.to_string()).collect();
    let mut config = format!("listener {port} 127.0.0.1\nallow_anonymous true\nlog_type error\nset_tcp_nodelay true\n");
    for (id, topic) in [("outward", "bridge out 2"), ("inward", "bridge in 2 back/ \"\"")] {
        let list = addresses.join(" ");
        let (username, password) = USER;
        config += &format!(
            "connection {id}\naddresses {list}\nround_robin true\nrestart_timeout 1\ncleansession false\n\
             try_private false\nnotifications false\nremote_clientid {id}\nremote_username {username}\n\
             remote_password {password}\ntopic {topic}\n"
        );
        addresses.rotate_left(1);
    }

    let file = folder.join("mosquitto.conf");
    std::fs::write(&file, config).unwrap();

    let process = Process(Command::new("mosquitto").arg("-c").arg(file).spawn().unwrap());
    cluster.wait_online(&[0], "outward", true, WITHIN);
    deadline::until("the bridge has subscribed", WITHIN, || {
        let listed = call(cluster, (0, OPERATOR), "GET", "clients/inward/subscriptions", &Value::Null).text();
        if listed.contains("\"bridge\"") { Ok(()) } else { Err(listed) }
    });

    process
}

#[test]
fn paho_mqtt_js_and_a_mosquitto_bridge_see_no_loss_or_duplicate_in_a_rolling_restart() {
    let found = tools::python_with_paho().zip(tools::mqtt_js()).filter(|_| tools::program("mosquitto"));
    let need = "Python with paho-mqtt, MQTT.js in target/interop-node, and the package mosquitto";
    if !tools::available("other clients in a rolling restart", need, found.is_some()) {
        return;
    }

    let (python, mqtt_js) = found.unwrap();
    let mut cluster = Cluster::beside_others();
    let folder = tempfile::tempdir().unwrap();

    let mosquitto = ports::free();
    let nodes: Vec<u16> = cluster.nodes.iter().map(|node| node.addresses.mqtt.port()).collect();
    let _bridge = bridge(&cluster, mosquitto, folder.path());
    let pairs = [
        Pair::start("paho", &mut script(&python, "pair.py"), "paho", &nodes, folder.path()),
        Pair::start("mqttjs", script(Path::new("node"), "pair.mjs").arg(mqtt_js), "mqttjs", &nodes, folder.path()),
        Pair::start("bridge", &mut script(&python, "pair.py"), "back/bridge", &[mosquitto], folder.path()),
    ];

    for place in 0..cluster.nodes.len() {
        all_go_on(&pairs);
        stop(&mut cluster, place);
        cluster.start_all();
    }

    all_go_on(&pairs);
    pairs.into_iter().for_each(Pair::assert_each_came_once);
}
