//! A node does not start beside members of a release before the previous one, and leaves its data as it is.

use super::{STOPPED_WITHIN, stored::Stored};
use crate::common::{cli, outcome};
use crate::inboxes::devices::{WITHIN, stop};
use rollcall_test_cluster::{Cluster, config::ADMIN, deadline};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Returns true if the cluster's release has the minimum serving format. This is the probe of the chart's preflight.
pub(super) fn has_serving_format(cluster: &Cluster) -> bool {
    deadline::until("the cluster previews a change of the replicas", WITHIN, || {
        match outcome(cli(cluster, (0, ADMIN), &["replicas", "1", "--dry-run"]).output()) {
            (Some(0), _) => Ok(true),
            (_, text) if text.contains("rollcall: 404") || text.contains("older release") => Ok(false),
            (_, text) => Err(text),
        }
    })
}

pub(super) fn assert_upgrade_is_refused(mut cluster: Cluster, before: Option<&Path>) {
    let stored = Stored::write(&cluster);

    stop(&mut cluster, 2);
    let files = files_under(&cluster.data_dir(2));
    cluster.nodes[2].set_program(None);
    cluster.nodes[2].start();
    assert_names_both_ways(&mut cluster, 2);
    assert!(files == files_under(&cluster.data_dir(2)), "the node has changed its data directory");

    cluster.nodes[2].set_program(before);
    cluster.start_all();

    // A new node is refused before it becomes a member.
    cluster.set_program_of_new_nodes(None);
    let newcomer = cluster.add_node("newcomer");
    assert_names_both_ways(&mut cluster, newcomer);
    let (_, members) = outcome(cli(&cluster, (0, ADMIN), &["nodes"]).output());
    assert!(members.contains("n3") && !members.contains("newcomer"), "{members}");

    stored.assert_whole(&cluster, 2);
}

fn assert_names_both_ways(cluster: &mut Cluster, place: usize) {
    assert!(!cluster.nodes[place].ended(STOPPED_WITHIN).success());

    let log = cluster.nodes[place].log_end();
    for part in ["cannot run beside n1, n2", "to each release in turn", "or stop all members"] {
        assert!(log.contains(part), "no `{part}` in {log}");
    }
}

pub(super) fn files_under(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_under(&path));
        } else {
            let bytes = std::fs::read(&path).unwrap();
            files.insert(path, bytes);
        }
    }

    files
}
