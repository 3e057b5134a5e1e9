//! The libraries' share of a message's cost: ntex's sockets and ntex-mqtt's MQTT 3.1.1 codec, with no broker behind them.
//! One thread relays each message to the last subscriber of its topic, or else to the last shared subscriber.
//! `cargo run --release -p rollcall-mqtt-listener --example bare_relay -- 127.0.0.1:1899`

use ntex::{
    SharedCfg,
    io::{Io, IoRef},
    rt::{DefaultRuntime, System},
    service::fn_service,
    util::{ByteString, Bytes, HashMap},
};
use ntex_mqtt::v3::codec::{
    Codec, ConnectAck, ConnectAckReason, Decoded, Encoded, Packet, Publish, SubscribeReturnCode,
};
use std::{cell::RefCell, num::NonZeroU16};

const SHARED: &str = "$share/";

thread_local! {
    static SUBSCRIBERS: RefCell<HashMap<ByteString, Subscriber>> = RefCell::default();
}

struct Subscriber {
    io: IoRef,
    packet_id: NonZeroU16,
}

fn main() -> std::io::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:1899".to_owned());
    System::new("relay", DefaultRuntime).block_on(async {
        let server = ntex::server::build().bind("relay", address, SharedCfg::default(), async |_| fn_service(serve))?;
        server.workers(1).run().await
    })
}

async fn serve(io: Io) -> Result<(), ()> {
    let result = handle_packets(&io).await;
    SUBSCRIBERS.with_borrow_mut(|all| all.retain(|_, subscriber| subscriber.io != io.get_ref()));
    result
}

async fn handle_packets(io: &Io) -> Result<(), ()> {
    let codec = Codec::new();

    // Payloads then arrive whole.
    codec.set_min_chunk_size(u32::MAX);
    while let Some(decoded) = io.recv(&codec).await.map_err(drop)? {
        let response = match decoded {
            Decoded::Publish(publish, payload, _) => {
                let acknowledgement = publish.packet_id.map(|packet_id| Packet::PublishAck { packet_id });
                relay(publish, payload, &codec);
                acknowledgement
            }
            Decoded::Packet(packet, _) => respond(packet, io),
            Decoded::PayloadChunk(..) => return Err(()),
        };

        if let Some(packet) = response {
            io.encode(Encoded::Packet(packet), &codec).map_err(drop)?;
        }
    }

    Ok(())
}

fn relay(mut publish: Publish, payload: Bytes, codec: &Codec) {
    SUBSCRIBERS.with_borrow_mut(|subscribers| {
        let subscriber = match subscribers.get_mut(&publish.topic) {
            None => subscribers.get_mut(SHARED),
            exact => exact,
        };
        let Some(Subscriber { io, packet_id }) = subscriber else { return };

        *packet_id = packet_id.checked_add(1).unwrap_or(NonZeroU16::MIN);
        publish.packet_id = publish.packet_id.and(Some(*packet_id));
        let _closed = io.encode(Encoded::Publish(publish, Some(payload)), codec);
    });
}

fn respond(packet: Packet, io: &Io) -> Option<Packet> {
    match packet {
        Packet::Connect(_) => Some(Packet::ConnectAck(ConnectAck {
            return_code: ConnectAckReason::ConnectionAccepted,
            session_present: false,
        })),
        Packet::Subscribe { packet_id, topic_filters } => {
            let status = topic_filters.iter().map(|(_, qos)| SubscribeReturnCode::Success(*qos)).collect();
            for (filter, _) in topic_filters {
                let topic = ByteString::from(if filter.starts_with(SHARED) { SHARED } else { filter.as_str() });
                SUBSCRIBERS.with_borrow_mut(|all| all.insert(topic, Subscriber { io: io.get_ref(), packet_id }));
            }
            Some(Packet::SubscribeAck { packet_id, status })
        }
        Packet::PingRequest => Some(Packet::PingResponse),
        _ => None,
    }
}
