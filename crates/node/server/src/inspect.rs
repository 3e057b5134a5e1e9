//! `rollcall inspect`: prints the client status changes stored in a stopped node's data directory, one JSON object per
//! line.

use crate::cli::InspectArguments;
use rollcall_node::inspect::{PartitionOnDisk, partitions_on_disk};
use rollcall_terminal::{failure::Failure, output};
use serde_json::json;

/// Prints, for each partition, a line with the last log entry on this disk, then a line for each client status change.
pub(crate) fn run(arguments: &InspectArguments) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(format!("cannot start the runtime: {error}")))?;
    let partitions = runtime.block_on(partitions_on_disk(&arguments.data_dir));
    for partition in partitions.map_err(|error| Failure::new(error.to_string()))? {
        print(&partition, arguments.client.as_deref())?;
    }
    Ok(())
}

fn print(on_disk: &PartitionOnDisk, client: Option<&str>) -> Result<(), Failure> {
    let mut text = json!({"partition": on_disk.partition, "last_index": on_disk.last_index}).to_string();
    for transition in &on_disk.transitions {
        if client.is_none_or(|client| client == transition.client_id) {
            let line = serde_json::to_string(transition).map_err(|error| Failure::new(error.to_string()))?;
            text.push('\n');
            text.push_str(&line);
        }
    }

    output::json(text)
}
