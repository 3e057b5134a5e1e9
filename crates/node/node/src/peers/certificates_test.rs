//! Certificates between nodes that change while the node runs.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::peers::certificates::{MeshFiles, watch};
use bytes::Bytes;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rollcall_config as config;
use rollcall_contracts::{PeerCall, PeerHandler};
use rollcall_mesh::{Mesh, MeshConfig, MeshTls};
use rollcall_operations::membership::formation::AdvertisedHello;
use rollcall_reload::{Reloader, Watched};
use rollcall_types::{NodeId, NodeName};
use std::{fs, net::TcpListener, path::Path, sync::Arc, time::Duration};

/// An answer that is there comes within this time, on a busy machine too.
const WITHIN: Duration = Duration::from_secs(30);

struct Silent;

#[async_trait::async_trait]
impl PeerHandler for Silent {
    async fn handle(&self, _: PeerCall) -> Result<Bytes, String> {
        Err("not here".to_owned())
    }
}

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Writes the files of a node at 127.0.0.1.
    fn write(&self, folder: &Path) -> config::MeshTls {
        let key = KeyPair::generate().unwrap();
        let cert = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &self.0).unwrap();
        let place = |name: &str| folder.join(name);
        fs::write(place("ca.pem"), self.0.pem()).unwrap();
        fs::write(place("key.pem"), key.serialize_pem()).unwrap();
        fs::write(place("cert.pem"), cert.pem()).unwrap();
        config::MeshTls { ca_file: place("ca.pem"), cert_file: place("cert.pem"), key_file: place("key.pem") }
    }
}

fn load(files: config::MeshTls) -> Watched<MeshFiles> {
    Watched::load(MeshFiles { files, host: "127.0.0.1".to_owned() }).unwrap()
}

fn start(id: u64, tls: &MeshTls) -> (Arc<Mesh>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut config = MeshConfig::new(listener, address.clone(), "lab".to_owned(), NodeName(format!("n{id}")));
    config.tls = Some(tls.clone());
    let mesh = Mesh::start(config, Arc::new(Silent), Arc::new(AdvertisedHello::default())).unwrap();
    mesh.identify(NodeId(id), "c1".to_owned());
    (Arc::new(mesh), address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_certificate_files_are_reloaded_unless_invalid() {
    let old = Authority::new();
    let new = Authority::new();
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let files = old.write(here.path());
    let loaded = load(files.clone());
    let (mesh, address) = start(1, &loaded.current());
    let reloader = Reloader::default();
    let watched = watch(loaded, Arc::clone(&mesh), &reloader);
    let (other, _) = start(2, &load(new.write(there.path())).current());
    assert!(other.hello(&address, WITHIN).await.is_err(), "signed by another authority");

    new.write(here.path());
    reloader.refresh();
    let renewed = async { while other.hello(&address, WITHIN).await.is_err() {} };
    tokio::time::timeout(WITHIN, renewed).await.unwrap();

    // First a valid certificate that the CA did not sign, then a file that is no key.
    let in_use = watched.current();
    old.write(here.path());
    for (path, content, cause) in
        [(&files.ca_file, new.0.pem(), "ca_file"), (&files.key_file, "no key".into(), "key.pem")]
    {
        fs::write(path, content).unwrap();
        reloader.refresh();

        assert!(reloader.statuses()[0].problem.as_ref().unwrap().contains(cause), "{cause}");
        assert_eq!(watched.current(), in_use);
        assert!(other.hello(&address, WITHIN).await.is_ok());
    }
}
