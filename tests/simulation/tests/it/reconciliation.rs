//! Reconciliation closes a revoked connection when neither the feed nor the new owner reaches its node.

use rollcall_broker::BrokerConfig;
use rollcall_contracts::mutants::Mutant;
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Cluster, Connect, Setup, catches, ensure};

/// Three rounds that each wait for the status deadline.
const REPAIR_TIMEOUT_MS: u64 = 6000;

fn client_in(c: &Cluster, partition: u16) -> Connect {
    let mut number = 0;
    while c.partition_of(&format!("d{number}")) != partition {
        number += 1;
    }
    Connect::clean(&format!("d{number}"))
}

#[test]
fn an_unavailable_partition_keeps_its_connections_and_does_not_stop_repairs_in_another() {
    let broker = BrokerConfig { reconcile_grace_ms: 500, ..BrokerConfig::default() };
    let setup = Setup { nodes: 3, holders: 2, partitions: 2, replicas: 1, lease_ms: 1000, broker, ..Setup::default() };
    catches(Mutant::ReconciliationNeedsAllPartitions, setup, |c: &mut Cluster| {
        let healthy = c.connect(3, client_in(c, 0));
        let revoked = c.connect(3, client_in(c, 1));
        c.lose(Calls::of(Kind::Status).from(3).to(c.leader(0)));
        c.lose(Calls::of(Kind::ReadFeed).from(3).replies());
        c.lose(Calls::of(Kind::ClaimEnded).to(3));

        let _takeover = c.begin_connect(1, client_in(c, 1));
        c.within(REPAIR_TIMEOUT_MS, "the revoked connection closes", |_| revoked.is_closed())?;
        c.run(100);
        ensure(!healthy.is_closed(), "a connection was closed because its claim could not be read")
    });
}
