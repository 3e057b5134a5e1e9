//! Checks whether the other nodes have enough open files for the clients of a node that drains or leaves.

use super::Api;
use rollcall_api_model::RebalanceResponse;
use rollcall_terminal::output;

/// Returns the number of the node's clients that do not fit elsewhere, and the warning.
fn shortfall(status: &RebalanceResponse, name: &str) -> Option<(usize, String)> {
    let clients = status.nodes.iter().find(|node| node.node == name)?.connections;
    let others = status.nodes.iter().filter(|node| node.node != name);

    // Without another node, the request itself is rejected or the capacity is unknown.
    let available = others.map(|node| node.available).reduce(usize::saturating_add)?;
    let excess = clients.checked_sub(available).filter(|excess| *excess > 0)?;
    let uncounted = if status.unanswered.is_empty() {
        String::new()
    } else {
        format!(" (not counting {}, which did not respond)", status.unanswered.join(", "))
    };

    let warning = format!(
        "the other nodes have open files for only {available} of the {clients} clients of {name}{uncounted}; \
             add a node or raise their limit of open files"
    );

    Some((excess, warning))
}

/// Warns if some of the node's clients do not fit on the other nodes, and returns their number. A failed query is not
/// an error, because the warning is only advice.
pub(super) fn warn_of_shortfall(api: &Api, name: &str) -> Option<usize> {
    let (excess, warning) = shortfall(&api.read("rebalance").ok()?, name)?;
    output::print_stderr(format_args!("warning: {warning}"));
    Some(excess)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model::RebalanceNode;

    fn cluster(available: &[usize]) -> RebalanceResponse {
        let nodes = available.iter().enumerate();
        let nodes =
            nodes.map(|(index, &available)| RebalanceNode { node: format!("n{index}"), connections: 10, available });
        RebalanceResponse { nodes: nodes.collect(), ..RebalanceResponse::default() }
    }

    #[test]
    fn only_the_free_files_of_the_other_nodes_count() {
        assert_eq!(shortfall(&cluster(&[100, 3, 4]), "n0").unwrap().0, 3);
        assert_eq!(shortfall(&cluster(&[0, 6, 4]), "n0"), None);
        assert_eq!(shortfall(&cluster(&[0, usize::MAX, 1]), "n0"), None);
        assert_eq!(shortfall(&cluster(&[0]), "n0"), None);
        assert_eq!(shortfall(&cluster(&[0, 0]), "drained"), None);
    }

    #[test]
    fn the_warning_names_the_nodes_that_did_not_respond() {
        let connections = RebalanceResponse { unanswered: vec!["n2".to_owned()], ..cluster(&[0, 4]) };
        let (_, warning) = shortfall(&connections, "n0").unwrap();
        assert!(warning.contains("only 4 of the 10 clients of n0 (not counting n2,"), "{warning}");
    }
}
