//! The report and the gauges of folded and broadcast subscriptions.

use crate::world::{World, id};
use rollcall_broker::{BrokerConfig, Extensions};
use rollcall_client_admin::ClientAdmin;
use rollcall_contracts::{Interests as _, RoutingCounts};
use rollcall_presence::ClaimHistory;
use rollcall_types::DisconnectReason;

fn gauges(world: &World) -> String {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || world.broker.admin.update_metrics());
    recorder.handle().render()
}

#[tokio::test]
async fn subscriptions_are_counted_by_reason_until_they_end() {
    let extensions = Extensions::default();
    extensions.scale_out.set_pattern_routes(true);

    let world = World::extended(BrokerConfig::default(), extensions);
    *world.store.history.lock().unwrap() = Some(ClaimHistory::default());

    let mut clients = Vec::new();
    for n in 0..300 {
        let device = world.connect(&format!("car{n}")).await;
        for filter in [&format!("devices/car{n}/#"), "firmware", "firmware"] {
            world.subscribe(&device, filter);
        }
        clients.push(device);
    }

    // The search for examples reaches this client only in its second batch.
    let backend = world.connect("backend").await;
    world.subscribe(&backend, "$share/g/up/#");
    world.subscribe(&backend, "$SYS/#");
    clients.push(backend);

    let counts = ClientAdmin::new(&world.broker).routing().await.counts;
    let reasons = counts.broadcast.iter().map(|(reason, found)| (reason.as_str(), found.count, found.examples.len()));
    assert_eq!(
        reasons.collect::<Vec<_>>(),
        [("below_threshold", 16, 3), ("no_client_id", 300, 3), ("shared", 1, 1), ("system_topic", 1, 1)]
    );
    assert_eq!(counts.broadcast["system_topic"].examples, [(id("backend"), "$SYS/#".to_owned())]);

    let text = gauges(&world);
    for line in [
        "rollcall_subscriptions_folded 284",
        "rollcall_broadcast_filters 19",
        r#"rollcall_subscriptions_broadcast{reason="no_client_id"} 300"#,
        r#"rollcall_subscriptions_broadcast{reason="pattern_limit"} 0"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
    }

    for client in clients {
        client.release(DisconnectReason::ConnectionLost);
    }
    assert_eq!(ClientAdmin::new(&world.broker).routing().await.counts, RoutingCounts::default());
}
