//! Who still uses the previous password of a user.

use rollcall_types::{ClientId, NodeId};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The number of latest logins that are kept for a user.
const LOGINS_MAX: usize = 10;

/// The latest login of one client with a previous password. Nodes exchange this type, so its fields must not change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OverlapLogin {
    /// `None` for an HTTP request.
    pub client_id: Option<String>,
    pub address: IpAddr,
    /// Unix time in milliseconds.
    pub at_ms: u64,
}

impl OverlapLogin {
    /// Adds the login to a list that has the latest first, with one entry for each client.
    pub fn add_to(self, logins: &mut Vec<OverlapLogin>) {
        let is_same_client = |other: &OverlapLogin| {
            other.client_id == self.client_id && (self.client_id.is_some() || other.address == self.address)
        };
        if logins.iter().any(|other| is_same_client(other) && other.at_ms > self.at_ms) {
            return;
        }

        logins.retain(|other| !is_same_client(other));
        logins.insert(logins.partition_point(|other| other.at_ms > self.at_ms), self);
        logins.truncate(LOGINS_MAX);
    }
}

/// Nodes exchange this type, so its fields must not change.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OverlapUsage {
    /// The number of open MQTT connections that logged in with the previous password.
    pub connections: u64,
    /// One page of their client ids, sorted.
    pub client_ids: Vec<ClientId>,
    pub logins: Vec<OverlapLogin>,
}

impl OverlapUsage {
    pub fn merge(&mut self, other: OverlapUsage, limit: usize) {
        self.connections += other.connections;

        self.client_ids.extend(other.client_ids);
        self.client_ids.sort_unstable();
        self.client_ids.truncate(limit);

        for login in other.logins {
            login.add_to(&mut self.logins);
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterOverlapUsage {
    pub total: OverlapUsage,
    pub unresponsive_nodes: Vec<NodeId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_login_of_the_latest_clients_is_kept() {
        let mut logins = Vec::new();
        for (client, at_ms) in (0..20).map(|n| (n, n)).chain([(12, 30), (19, 5)]) {
            OverlapLogin { client_id: Some(format!("{client}")), address: [192, 0, 2, 1].into(), at_ms }
                .add_to(&mut logins);
        }

        let times: Vec<u64> = logins.iter().map(|login| login.at_ms).collect();
        assert_eq!(times, [30, 19, 18, 17, 16, 15, 14, 13, 11, 10]);
    }
}
