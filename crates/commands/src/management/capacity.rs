//! Checks whether the other nodes have enough open files for the clients of a node that drains or leaves.

use super::Api;
use rollcall_terminal::output;
use serde::Deserialize;

#[derive(Deserialize)]
struct Connections {
    /// The nodes that accept clients.
    nodes: Vec<Node>,
    unanswered: Vec<String>,
}

#[derive(Deserialize)]
struct Node {
    node: String,
    connections: u64,
    available: u64,
}

impl Connections {
    /// Returns the number of the node's clients that do not fit elsewhere, and the warning.
    fn shortfall(&self, name: &str) -> Option<(u64, String)> {
        let clients = self.nodes.iter().find(|node| node.node == name)?.connections;
        let others = self.nodes.iter().filter(|node| node.node != name);
        // Without another node, the request itself is rejected or the capacity is unknown.
        let available = others.map(|node| node.available).reduce(u64::saturating_add)?;
        let excess = clients.checked_sub(available).filter(|excess| *excess > 0)?;
        let uncounted = if self.unanswered.is_empty() {
            String::new()
        } else {
            format!(" (not counting {}, which did not respond)", self.unanswered.join(", "))
        };
        let warning = format!(
            "the other nodes have open files for only {available} of the {clients} clients of {name}{uncounted}; \
             add a node or raise their limit of open files"
        );
        Some((excess, warning))
    }
}

/// Warns if some of the node's clients do not fit on the other nodes, and returns their number. A failed query is not
/// an error, because older nodes lack the endpoint.
pub(super) fn warn_of_shortfall(api: &Api, name: &str) -> Option<u64> {
    let (excess, warning) = api.read::<Connections>("rebalance").ok()?.shortfall(name)?;
    output::print_stderr(format_args!("warning: {warning}"));
    Some(excess)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(available: &[u64]) -> Connections {
        let nodes = available.iter().enumerate();
        let nodes = nodes.map(|(index, &available)| Node { node: format!("n{index}"), connections: 10, available });
        Connections { nodes: nodes.collect(), unanswered: Vec::new() }
    }

    #[test]
    fn only_the_free_files_of_the_other_nodes_count() {
        assert_eq!(cluster(&[100, 3, 4]).shortfall("n0").unwrap().0, 3);
        assert_eq!(cluster(&[0, 6, 4]).shortfall("n0"), None);
        assert_eq!(cluster(&[0, u64::MAX, 1]).shortfall("n0"), None);
        assert_eq!(cluster(&[0]).shortfall("n0"), None);
        assert_eq!(cluster(&[0, 0]).shortfall("drained"), None);
    }

    #[test]
    fn the_warning_names_the_nodes_that_did_not_respond() {
        let connections = Connections { unanswered: vec!["n2".to_owned()], ..cluster(&[0, 4]) };
        let (_, warning) = connections.shortfall("n0").unwrap();
        assert!(warning.contains("only 4 of the 10 clients of n0 (not counting n2,"), "{warning}");
    }
}
