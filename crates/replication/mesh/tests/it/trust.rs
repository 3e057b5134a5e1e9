//! Who is let in, and what others see.

use crate::{
    certificates::Authority,
    links::until_call_says,
    nodes::{ECHO, Node, WITHIN, within},
    wire::Wire,
};
use rollcall_contracts::CallError;
use rollcall_mesh::{MeshConfig, MeshError, MeshTls};
use rollcall_types::NodeId;
use std::{collections::BTreeMap, time::Duration};

fn secret(text: &str) -> impl FnOnce(&mut MeshConfig) {
    let text = Some(text.to_owned());
    move |config| config.secret = text
}

async fn refused(from: &Node, to: &Node, words: &str) {
    let hello = from.mesh.hello(&to.address(), WITHIN).await;
    assert!(matches!(&hello, Err(CallError::Refused(why)) if why.contains(words)), "{hello:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_alone_encrypts_every_kind_of_connection() {
    const SECRET: &str = "a-long-enough-secret-to-look-for";

    // As in a cluster that is being upgraded, where two upgraded nodes must still choose TLS.
    let configure = |config: &mut MeshConfig| {
        config.secret = Some(SECRET.to_owned());
        config.cluster_name = "the name of the cluster".to_owned();
        config.allow_clear_text = true;
    };
    let second = Node::identified(2, configure);
    let first = Node::identified(1, configure);
    let wire = Wire::to(second.mesh.local_addr()).await;
    let address = wire.address.to_string();

    first.link(2, address.clone()).await;
    first.echo(2, "a call on a link").await.unwrap();
    first.mesh.hello(&address, WITHIN).await.unwrap();
    first.mesh.join(&address, "a join request".into(), WITHIN).await.unwrap();
    first.mesh.call_as_guest(&address, ECHO, "a call of a guest".into(), WITHIN).await.unwrap();
    first.mesh.send_snapshot(NodeId(2), 0, "".into(), "the data of a snapshot", WITHIN).await.unwrap();

    assert!(wire.has_seen(b"\x16\x03\x01"), "the wire saw no TLS handshake");
    for text in [
        "a call on a link",
        "the hello of a node",
        "a join request",
        "a call of a guest",
        "the data of a snapshot",
        "the name of the cluster",
        "PRI * HTTP/2.0",
        "Rollcall",
        &SECRET[..8],
    ] {
        assert!(!wire.has_seen(text.as_bytes()), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_secret_is_refused_both_ways() {
    let first = Node::identified(1, secret("one"));
    let second = Node::identified(2, secret("two"));

    for (from, to, peer) in [(&first, &second, 2), (&second, &first, 1)] {
        refused(from, to, "the cluster secret differs").await;

        from.mesh.set_peers(BTreeMap::from([(NodeId(peer), to.address())]));
        until_call_says(from, peer, "to the same value on all nodes", &mut String::new()).await;
        assert!(!from.mesh.is_connected(NodeId(peer)));
        assert!(from.mesh.has_secret_mismatch());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configured_secret_must_match_in_addition_to_the_certificates() {
    let authority = Authority::new();
    let [first, second, bare] = [(1, Some("one")), (2, Some("two")), (3, None)].map(|(id, secret)| {
        Node::identified(id, |config| {
            config.tls = Some(authority.files());
            config.secret = secret.map(str::to_owned);
        })
    });

    refused(&first, &second, "the cluster secret differs").await;
    refused(&bare, &first, "this cluster has a secret and the caller has none").await;
    refused(&first, &bare, "the caller has a cluster secret and the called node has none").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_connect_in_both_directions_if_they_have_any_secret_in_common() {
    let rotating = Node::identified(1, |config| {
        config.secret = Some("new".to_owned());
        config.accepted_secrets = vec!["older".to_owned(), "old".to_owned()];
    });

    for (id, text) in [(2, "old"), (3, "new")] {
        let other = Node::identified(id, secret(text));
        assert!(other.mesh.hello(&rotating.address(), WITHIN).await.is_ok());
        rotating.link(id, other.address()).await;
        assert!(rotating.echo(id, "hello").await.is_ok());
        assert!(!rotating.mesh.has_secret_mismatch() && !other.mesh.has_secret_mismatch());
    }

    // Neither node uses the common secret itself.
    let further = Node::identified(5, |config| config.accepted_secrets = vec!["old".to_owned()]);
    assert!(further.mesh.hello(&rotating.address(), WITHIN).await.is_ok());
    assert!(rotating.mesh.hello(&further.address(), WITHIN).await.is_ok());

    let stranger = Node::identified(4, secret("another"));
    refused(&rotating, &stranger, "the cluster secret differs").await;
    refused(&stranger, &rotating, "the cluster secret differs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_of_another_cluster_are_rejected_with_a_message() {
    let lab = Node::identified(1, secret("one"));
    let named = Node::identified(2, |c| {
        c.secret = Some("one".to_owned());
        c.cluster_name = "field".to_owned();
    });
    refused(&named, &lab, "the called node belongs to the cluster named `lab`, the caller to `field`").await;

    let other = Node::start(secret("one"));
    other.mesh.identify(NodeId(2), "c2".to_owned());
    refused(&other, &lab, "the called node belongs to the cluster with id c1, the caller to c2").await;
    lab.mesh.set_peers(BTreeMap::from([(NodeId(2), other.address())]));
    until_call_says(&lab, 2, "with id c2", &mut String::new()).await;

    // A node that is in no cluster yet may ask.
    let fresh = Node::start(secret("one"));
    assert!(fresh.mesh.hello(&lab.address(), WITHIN).await.is_ok());
    assert!(lab.mesh.hello(&fresh.address(), WITHIN).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_links_are_encrypted_and_require_a_certificate_from_the_ca() {
    let authority = Authority::new();
    let with = |files: MeshTls| move |config: &mut MeshConfig| config.tls = Some(files);
    let second = Node::identified(2, with(authority.files()));
    let wire = Wire::to(second.mesh.local_addr()).await;

    let first = Node::identified(1, with(authority.files()));
    first.link(2, wire.address.to_string()).await;
    assert!(first.echo(2, "not to be seen").await.is_ok());
    assert!(!wire.has_seen(b"not to be seen"));

    let stranger = Node::identified(3, with(Authority::new().files()));
    let derived = Node::identified(4, |_| {});
    for (from, to) in [(&stranger, &second), (&second, &stranger), (&derived, &second), (&second, &derived)] {
        let hello = from.mesh.hello(&to.address(), Duration::from_secs(5)).await;
        assert!(matches!(hello, Err(CallError::Unreachable(_))), "{hello:?}");
    }
    assert!(first.echo(2, "still there").await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewed_certificates_apply_to_new_connections_and_keep_existing_links() {
    let old = Authority::new();
    let new = Authority::new();

    let files = old.files();
    let second = Node::identified(2, |c| c.tls = Some(files));
    let files = old.files();
    let first = Node::identified(1, |c| c.tls = Some(files));
    first.link(2, second.address()).await;
    second.mesh.renew_tls(new.files()).unwrap();

    let old_hello = async { while first.mesh.hello(&second.address(), WITHIN).await.is_ok() {} };
    within(old_hello).await;
    assert!(first.echo(2, "over the old link").await.is_ok());

    first.mesh.renew_tls(new.files()).unwrap();
    assert!(first.mesh.hello(&second.address(), WITHIN).await.is_ok());

    let broken = MeshTls { ca: b"no".to_vec(), cert: b"no".to_vec(), key: b"no".to_vec() };
    assert!(matches!(first.mesh.renew_tls(broken), Err(MeshError::Tls(_))));
    assert!(first.mesh.hello(&second.address(), WITHIN).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_request_requires_the_secret() {
    let member = Node::identified(1, secret("one"));
    let newcomer = Node::start(secret("one"));
    let stranger = Node::start(secret("two"));
    let ask = async |from: &Node, words: &'static str| from.mesh.join(&member.address(), words.into(), WITHIN).await;
    assert_eq!(ask(&newcomer, "n4").await, Ok("welcome n4".into()));
    assert_eq!(ask(&newcomer, "later").await, Err(CallError::Refused("not now".to_owned())));

    let refused = ask(&stranger, "n4").await;
    assert!(matches!(&refused, Err(CallError::Refused(why)) if why.contains("secret differs")), "{refused:?}");
}
