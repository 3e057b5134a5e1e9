//! Login backends together with TLS: certificates for the database, and HTTPS clients of an authentication service.

use super::{
    SOON,
    world::{authority, identity},
};
use crate::access::postgres_logins::{log_in, one_node, refresh};
use crate::common::account_connect;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Connection, Identity, Refused, Version};
use rollcall_test_cluster::{Cluster, Options, deadline, http, ports};
use rollcall_test_servers::{DATABASE, Postgres, PostgresOptions, TlsIdentity, USERNAME};
use std::{net::SocketAddr, path::Path};

/// Writes the PEM files, and returns the configuration keys that name them.
pub(crate) fn tls_keys(folder: &Path, own: &Identity, ca: (&str, &str)) -> String {
    let keys = [("cert_file", own.certificate.as_str()), ("key_file", own.key.as_str()), ca].map(|(key, pem)| {
        std::fs::write(folder.join(key), pem).unwrap();
        format!("{key} = '{}'\n", folder.join(key).display())
    });
    keys.concat()
}

#[test]
fn postgres_is_used_only_with_a_trusted_certificate() {
    let ca = authority("database");
    let folder = tempfile::tempdir().unwrap();

    let Identity { certificate, key } = identity(&ca, "localhost");
    let options = PostgresOptions {
        tls: Some(TlsIdentity { certificate, key }),
        client_ca: Some(ca.pem()),
        hba: vec!["hostssl all all 127.0.0.0/8 cert".to_owned()],
        ..PostgresOptions::default()
    };
    let Some(postgres) = Postgres::start("logins over TLS", &options) else { return };
    postgres.query("CREATE TABLE mqtt_user AS SELECT 'ada' AS username, md5('secret') AS password_hash");

    let cluster = Cluster::start(one_node(format!(
        "[auth]\nauthenticators = ['postgres']\n[auth.postgres]\nacl_query = 'none'\n\
         url = 'postgres://{USERNAME}@localhost:{}/{DATABASE}'\n{}",
        postgres.port(),
        tls_keys(folder.path(), &identity(&ca, USERNAME), ("ca_file", &authority("other").pem()))
    )));

    let connect = account_connect(("ada", "secret"), Version::V5, "car");
    assert_eq!(Connection::connect(cluster.nodes[0].addresses.mqtt, &connect).err(), Some(Refused::Code(0x88)));

    std::fs::write(folder.path().join("ca_file"), ca.pem()).unwrap();
    assert_eq!(log_in(&cluster, 0, &connect).err(), None);
}

#[test]
fn a_refresh_reaches_an_open_https_connection() {
    let ca = authority("works");
    let folder = tempfile::tempdir().unwrap();
    let service = HttpTarget::start([127, 0, 0, 1].into());
    service.respond_with(|_| Some(204));

    let https = SocketAddr::from(([127, 0, 0, 1], ports::free()));
    let more = format!(
        "[auth]\nauthenticators = ['http']\n[auth.http]\nurl = '{}'\n[[listeners.tls]]\n{}",
        service.url(),
        tls_keys(folder.path(), &identity(&ca, "localhost"), ("client_ca_file", &ca.pem()))
    );

    let cluster = Cluster::start(Options { listeners: format!("https = '{https}'\n"), ..one_node(more) });
    let device = identity(&ca, "car");
    let mut query = http::keep_alive_tls(https, (&ca.pem(), Some(&device)), &http::status_target("car")).unwrap();
    let mut status = || {
        deadline::until("the query is decided", SOON, || {
            let response = query().unwrap();
            if response.status == 503 { Err(response.text()) } else { Ok(response.status) }
        })
    };
    assert_eq!(status(), 200);

    service.respond_with(|_| Some(403));
    assert_eq!(status(), 200, "the connection keeps its login");

    deadline::until("the refresh succeeds", SOON, || refresh(&cluster, &[]));
    assert_eq!(status(), 401);
}
