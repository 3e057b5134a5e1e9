//! Implements `rollcall nodes --resources`, `rollcall listeners` and `rollcall settings`.

use super::{
    Api,
    arguments::{ListArguments, ManagementArguments, node_name},
    received::Received,
    table::{cells, optional, table},
};
use clap::Args;
use rollcall_api_model::{NodeSetting, NodeSettings, NodeStatus, NodeStatuses};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

#[derive(Args, Debug)]
pub struct SettingsArguments {
    /// The node to show; by default the one that receives the request.
    #[arg(long, value_name = "NAME", value_parser = node_name)]
    node: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

fn read_statuses(arguments: &ManagementArguments) -> Result<Received<NodeStatuses>, Failure> {
    let list: Received<NodeStatuses> = Api::new(arguments)?.read("node-status")?;
    for node in &list.body.unanswered {
        output::print_stderr(format_args!(
            "{} is not listed: it did not respond, or runs an older release",
            printable(node)
        ));
    }
    Ok(list)
}

pub(super) fn resources(arguments: &ManagementArguments) -> Result<(), Failure> {
    let list = read_statuses(arguments)?;
    if arguments.json {
        return list.print_json(arguments.json_lines);
    }
    output::print(table(
        &["name", "version", "uptime", "cpu", "cores", "memory", "disk"],
        &list.body.nodes,
        resource_row,
    ))
}

fn resource_row(node: &NodeStatus) -> Vec<String> {
    let minutes = node.uptime_ms / 60_000;
    let uptime = format!("{}d {}h {}m", minutes / (24 * 60), minutes / 60 % 24, minutes % 60);
    let cpu = optional(node.cpu_percent.map(|percent| format!("{percent:.1} %")));
    let (memory, disk) =
        (usage(node.memory_bytes, node.memory_limit_bytes), usage(node.disk_used_bytes, node.disk_total_bytes));
    cells(&[&node.node, &node.version, &uptime, &cpu, &node.cpu_cores, &memory, &disk])
}

fn usage(used: Option<u64>, total: Option<u64>) -> String {
    let gib = |bytes: u64| bytes as f64 / f64::from(1_u32 << 30);
    optional(used.zip(total).map(|(used, total)| format!("{:.2} of {:.2} GiB", gib(used), gib(total))))
}

pub fn listeners(arguments: &ListArguments) -> Result<(), Failure> {
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for NodeStatus { node, listeners, .. } in read_statuses(&arguments.api)?.body.nodes {
        for listener in listeners {
            let [tls, accepting] = [listener.tls, listener.accepting].map(|is| if is { "yes" } else { "no" });
            rows.push(cells(&[
                &node,
                &listener.name,
                &listener.address,
                &tls,
                &accepting,
                &optional(listener.connections),
            ]));
            let mut object = json!(listener);
            object["node"] = json!(node);
            objects.push(object);
        }
    }
    if arguments.api.json {
        return output::json_list("listeners", &objects, arguments.api.json_lines);
    }
    output::print(table(&["node", "listener", "address", "tls", "accepting", "connections"], rows, |row| row))
}

pub fn settings(arguments: &SettingsArguments) -> Result<(), Failure> {
    let query = arguments.node.as_ref().map(|node| format!("?node={node}")).unwrap_or_default();
    let list: Received<NodeSettings> = Api::new(&arguments.api)?.read(&format!("settings{query}"))?;
    if arguments.api.json {
        return list.print_json(arguments.api.json_lines);
    }
    output::print(table(&["key", "value", "from"], &list.body.settings, setting_row))
}

fn setting_row(setting: &NodeSetting) -> Vec<String> {
    cells(&[&setting.key, &optional(setting.value.as_ref()), &setting.origin])
}
