//! A known device logs in without a password hash on any node, also after a restart with a rotated secret.

use super::SOON;
use crate::common::{ALL, account_connect, call, total};
use rollcall_test_cluster::{
    Cluster,
    config::{ADMIN, USER},
    deadline,
    mqtt::Version,
};
use serde_json::json;

const GAUGES: [&str; 2] = ["rollcall_password_verifiers", "rollcall_password_verifier_key_current"];
const METER: (&str, &str) = ("meter", "the password of the meter");

fn wait_for_verifiers(cluster: &Cluster, expected: f64) {
    deadline::until("all nodes have the expected number of verifiers", SOON, || {
        let counts = ALL.map(|node| GAUGES.map(|name| total(cluster, node, name, "")));
        if counts == [[expected, expected.min(1.0)]; 3] { Ok(()) } else { Err(format!("{counts:?}")) }
    });
}

fn restart_with(cluster: &mut Cluster, variables: &[(&str, &str)]) {
    for node in &mut cluster.nodes {
        node.kill();
        node.unset_variable("ROLLCALL_CLUSTER__ACCEPTED_SECRETS");
        variables.iter().for_each(|(name, value)| node.set_variable(name, value));
    }
    cluster.start_all();
}

#[test]
fn verifiers_survive_a_rotation_without_logins_and_the_switch_deletes_them() {
    let mut cluster = Cluster::beside_others();
    assert_eq!(call(&cluster, (0, ADMIN), "PUT", "users/meter", &json!({"password": METER.1})).status, 201);
    cluster.connect(0, "first").disconnect().unwrap();
    wait_for_verifiers(&cluster, 2.0);

    let new_secret = ("ROLLCALL_CLUSTER__SECRET", "the next secret of this scenario");
    restart_with(&mut cluster, &[new_secret, ("ROLLCALL_CLUSTER__ACCEPTED_SECRETS", "a secret of the scenarios")]);
    wait_for_verifiers(&cluster, 2.0);
    restart_with(&mut cluster, &[]);
    wait_for_verifiers(&cluster, 2.0);
    for node in ALL {
        let hashes = || total(&cluster, node, "rollcall_password_hashes_total", "");
        let before = hashes();
        for user in [METER, USER] {
            cluster.connect_as(node, &account_connect(user, Version::V5, user.0)).disconnect().unwrap();
        }
        assert_eq!(hashes(), before);
    }

    restart_with(&mut cluster, &[("ROLLCALL_AUTH__PASSWORD_VERIFIERS", "false")]);
    wait_for_verifiers(&cluster, 0.0);
    cluster.connect_as(0, &account_connect(METER, Version::V5, METER.0)).disconnect().unwrap();
}
