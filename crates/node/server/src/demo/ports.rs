//! Chooses ports for the demo's nodes: the preferred ports if they are free, otherwise ports assigned by the OS.

use rollcall_terminal::failure::Failure;
use std::net::{Ipv4Addr, TcpListener};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodePorts {
    pub(super) mqtt: u16,
    pub(super) http: u16,
    pub(super) admin: u16,
    pub(super) mesh: u16,
}

/// The first node prefers the default ports, so that commands reach it without an address.
const PREFERRED_PORTS: NodePorts = NodePorts { mqtt: 1883, http: 8080, admin: 8081, mesh: 7400 };
/// Each further node adds this to the ports, as in `docs/start.md`.
const PORT_STEP: usize = 10_000;

/// Returns distinct, currently free ports for the given number of nodes.
pub(super) fn choose(nodes: usize) -> Result<Vec<NodePorts>, Failure> {
    // Keep every listener bound until all ports are chosen, so that no port is chosen twice.
    let mut held = Vec::new();
    let mut pick = |wanted: u16, node: usize| -> Result<u16, Failure> {
        let wanted = u16::try_from(node * PORT_STEP).ok().and_then(|offset| wanted.checked_add(offset)).unwrap_or(0);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted))
            .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
            .map_err(|error| Failure::io("no free port on 127.0.0.1", &error))?;
        let port =
            listener.local_addr().map_err(|error| Failure::io("cannot read the bound port number", &error))?.port();
        held.push(listener);
        Ok(port)
    };

    (0..nodes)
        .map(|node| {
            Ok(NodePorts {
                mqtt: pick(PREFERRED_PORTS.mqtt, node)?,
                http: pick(PREFERRED_PORTS.http, node)?,
                admin: pick(PREFERRED_PORTS.admin, node)?,
                mesh: pick(PREFERRED_PORTS.mesh, node)?,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::choose;
    use std::{collections::BTreeSet, net::TcpListener};

    #[test]
    fn all_ports_differ_and_a_taken_one_is_avoided() {
        // Whether or not 8080 was free, it is taken now.
        let taken = TcpListener::bind("127.0.0.1:8080");
        let ports = choose(3).unwrap();
        let all: BTreeSet<u16> = ports.iter().flat_map(|node| [node.mqtt, node.http, node.admin, node.mesh]).collect();
        assert_eq!(all.len(), 12);
        assert!(!all.contains(&8080));
        assert!(all.iter().all(|port| *port != 0));

        drop(taken);
    }
}
