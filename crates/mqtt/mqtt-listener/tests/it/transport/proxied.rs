//! Listeners behind a balancer that speaks the PROXY protocol.

use crate::{
    raw::{Raw, v5, v311},
    transport::web_socket::{BINARY, Web},
    world::{World, until},
};
use rollcall_cluster::Network;
use rollcall_mqtt_listener::{ListenerConfig, ProxyProtocol};
use rollcall_session::Limits;
use std::{net::SocketAddr, sync::Arc, time::Instant};

async fn behind_a_balancer(connect_timeout_ms: u64) -> World {
    let free = SocketAddr::from(([127, 0, 0, 1], 0));
    World::with_config(ListenerConfig {
        mqtt: Some(free),
        ws: Some(free),
        proxy_protocol: ProxyProtocol { on_all_listeners: true, ..ProxyProtocol::default() },
        limits: Arc::new(Limits { connect_timeout_ms, ..Limits::default() }),
        ..ListenerConfig::default()
    })
    .await
}

#[tokio::test]
async fn the_client_address_comes_from_the_proxy_header() {
    let world = behind_a_balancer(10_000).await;
    let mut raw = world.open().await;

    // Header and CONNECT in one piece: not a byte of the client may be lost.
    raw.send(&[b"PROXY TCP4 192.0.2.7 10.0.0.1 8080 1883\r\n", &v5("a", 60)[..]].concat()).await;
    assert_eq!(raw.packet().await[3], 0);

    raw.is_alive().await;
    assert_eq!(world.store.asked.lock().unwrap()[0].peer, "192.0.2.7:8080");

    let mut raw = Raw::open(world.ws()).await;
    raw.send(b"PROXY TCP6 2001:db8::1 ::1 80 1883\r\n").await;

    let mut web = Web::over(raw).await;
    web.send(BINARY, &v311("b", 60)).await;
    assert_eq!(web.packet().await, b"\x20\x02\x00\x00");
    assert_eq!(world.store.asked.lock().unwrap()[1].peer, "[2001:db8::1]:80");
}

#[tokio::test]
async fn a_connection_without_a_valid_proxy_header_is_rejected() {
    let world = behind_a_balancer(10_000).await;
    for bytes in [v311("a", 60), b"PROXY TCP4 192.0.2.7 10.0.0.1 8080\r\n".to_vec()] {
        let mut raw = world.open().await;
        raw.send(&[&bytes[..], &v311("a", 60)].concat()).await;
        raw.closed().await;
    }

    until("all sockets to be counted out", || world.broker.sockets.count() == 0).await;
    assert_eq!(world.store.asked(), 0);
}

#[tokio::test]
async fn a_missing_proxy_header_times_out_at_the_connect_deadline() {
    let world = behind_a_balancer(300).await;
    let start = Instant::now();
    let mut raw = world.open().await;
    raw.send(b"PROXY TCP4 192.0.2.7").await;
    raw.closed().await;
    assert!(start.elapsed().as_millis() >= 295);
}

#[tokio::test]
async fn a_header_from_an_unlisted_address_is_rejected() {
    for proxy_protocol in [
        ProxyProtocol { listeners: vec!["mqtt".to_owned()], ..ProxyProtocol::default() },
        ProxyProtocol { on_all_listeners: true, certificate_name: true, listeners: Vec::new() },
    ] {
        let world = World::with_config(ListenerConfig {
            mqtt: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
            proxy_protocol,
            trusted_proxies: vec![Network::parse("192.0.2.7").unwrap()].into(),
            ..ListenerConfig::default()
        })
        .await;
        let mut raw = world.open().await;

        // The header claims the address of the trusted proxy.
        raw.send(&[b"PROXY TCP4 192.0.2.7 10.0.0.1 8080 1883\r\n", &v5("a", 60)[..]].concat()).await;
        raw.closed().await;
        assert_eq!(world.store.asked(), 0);
    }
}
