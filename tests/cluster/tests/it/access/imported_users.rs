//! An imported user logs in with its old password, gets a native hash, and is not changed by a second import.

use super::{SOON, refused};
use crate::common::{account_connect, call, parsed};
use rollcall_test_cluster::{
    Cluster,
    config::ADMIN,
    deadline,
    mqtt::{Connection, Refused, Version},
};
use serde_json::{Value, json};

const BAD_CREDENTIALS: u8 = 0x86;
const PASSWORD: &str = "pässwörd:1";
/// Written by `mosquitto_passwd` for [`PASSWORD`].
const HASH: &str = "$7$101$uxflRHXBA5Woa4UV$Gz+WwpTjs+Yip+EPhmFkbGunDdQdJh5sFwXr\
    4c2uGLbrqlomdSJ8RFMCyBvkwwEpV8RtWy4GRTibp5x0G5k6ZA==";

#[test]
fn an_imported_hash_is_upgraded_at_the_first_login_and_a_second_import_keeps_it() {
    let cluster = Cluster::beside_others();
    let users = json!({"users": [
        {"username": "meter", "password_hash": HASH},
        {"username": ADMIN.0, "password_hash": HASH},
    ]});
    let first = deadline::until("format 7 is adopted", SOON, || {
        let response = call(&cluster, (0, ADMIN), "POST", "users", &users);
        if response.status == 200 { Ok(parsed(&response)) } else { Err(response.text().to_string()) }
    });
    assert_eq!(first["users"][0]["result"], "created");
    assert_eq!(first["users"][1], json!({"username": ADMIN.0, "result": "exists", "role": "admin"}));
    let import_again = |node| parsed(&call(&cluster, (node, ADMIN), "POST", "users", &users))["users"][0].clone();
    assert_eq!(import_again(0)["result"], "unchanged");

    let login = |password, client_id| account_connect(("meter", password), Version::V5, client_id);
    assert_eq!(refused(&cluster, 0, &login("wrong", "m0")), Refused::Code(BAD_CREDENTIALS));
    let (mut meter, _) = Connection::connect(cluster.nodes[0].addresses.mqtt, &login(PASSWORD, "m0")).unwrap();
    deadline::until("another node has the native hash", SOON, || {
        let user = import_again(1);
        if user["result"] == "exists" { Ok(()) } else { Err(user.to_string()) }
    });
    meter.ping().unwrap();
    cluster.connect_as(1, &login(PASSWORD, "m1")).ping().unwrap();

    let audit = parsed(&call(&cluster, (1, ADMIN), "GET", "audit", &Value::Null)).to_string();
    assert_eq!((audit.matches("import_users").count(), audit.matches("meter").count()), (1, 1), "{audit}");
}
