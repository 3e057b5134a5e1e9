//! The packets of one read are handled as a batch.

use crate::{
    raw::{DISCONNECT, publish, publish_v3, v5, v311},
    world::World,
};
use std::sync::atomic::Ordering::SeqCst;

const QUOTA_EXCEEDED: u8 = 0x97;

#[tokio::test]
async fn a_burst_keeps_its_order_and_is_charged_in_few_calls_though_it_ends_with_a_disconnect() {
    let world = World::new().await;
    world.admission.quota.set(100_000).unwrap();

    let mut subscriber = world.subscriber(&v311("a", 60)).await;
    let mut publisher = world.connect(&v311("b", 60)).await;
    let burst: Vec<u8> = (0..200).flat_map(|number| publish_v3("t", &[number])).collect();
    publisher.send(&[&burst, DISCONNECT].concat()).await;
    assert_eq!(subscriber.exactly(burst.len()).await, burst);

    publisher.closed().await;
    assert_eq!(world.admission.charged.load(SeqCst), 400);

    let batches = world.admission.charges.load(SeqCst);
    assert!((4..=10).contains(&batches), "{batches}");
}

#[tokio::test]
async fn a_burst_is_accepted_exactly_up_to_the_quota() {
    let world = World::new().await;
    world.admission.quota.set(7).unwrap();

    let mut publisher = world.connect(&v5("a", 60)).await;
    publisher.send(&(1..=10).flat_map(|id| publish(0x32, id, b"\0", b"")).collect::<Vec<u8>>()).await;

    for id in 1..=10 {
        let puback = publisher.packet().await;
        assert_eq!((puback[3], puback.get(4) == Some(&QUOTA_EXCEEDED)), (id, id > 7), "{puback:02x?}");
    }
    assert_eq!(world.admission.charged.load(SeqCst), 7);
}

#[tokio::test]
async fn a_run_of_acknowledgements_gets_its_responses_in_order_and_ends_at_another_packet() {
    const COUNT: u8 = 100;

    let world = World::new().await;
    let mut client = world.connect(&v311("a", 60)).await;
    let run = |first_byte: u8| Vec::from_iter((1..=COUNT).flat_map(|id| [first_byte, 2, 0, id]));

    // A PUBREC for an unknown identifier gets a PUBREL, and a PUBREL gets a PUBCOMP.
    client.send(&[run(0x50), b"\xc0\x00".to_vec(), run(0x62)].concat()).await;

    let expected = [run(0x62), b"\xd0\x00".to_vec(), run(0x70)].concat();
    assert_eq!(client.exactly(expected.len()).await, expected);
}
