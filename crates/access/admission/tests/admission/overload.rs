//! More logins than the node can hash.

use crate::users::{HERE, admission, mqtt, nodes};
use rollcall_admission::AdmissionConfig;
use rollcall_cluster::Role;
use rollcall_contracts::{Admission as _, AuthError};
use std::{
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::time::{sleep, timeout};

#[tokio::test]
async fn the_excess_is_rejected_at_once_as_busy_and_http_is_still_served() {
    let (users, node) = admission(AdmissionConfig::default());
    let names: Vec<_> = (0..4000).map(|number| format!("device-{number}")).collect();
    names.iter().for_each(|name| users.put(name, "secret0", Role::Client));

    let mut logins: Vec<_> =
        names.iter().map(|name| Box::pin(mqtt(&node, Some(name), Some(b"secret0"), HERE))).collect();
    let mut first_polls = logins.iter_mut().map(|login| login.as_mut().poll(&mut Context::from_waker(Waker::noop())));
    assert!(first_polls.any(|result| result == Poll::Ready(Err(AuthError::Busy))));

    node.authenticate_basic(Some(b"Basic dXNlcjA6c2VjcmV0MA=="), HERE).await.unwrap();
}

#[tokio::test]
async fn a_result_that_comes_too_late_serves_the_retry() {
    let (_, [node]) = nodes(AdmissionConfig::default());
    let login = || Box::pin(mqtt(&node, Some("user0"), Some(b"secret0"), HERE));
    let mut abandoned = login();
    let _pending = abandoned.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    let hashed = async {
        while node.password_hashes() == 0 {
            sleep(Duration::from_millis(1)).await;
        }
        drop(abandoned);
        node.verifiers().next_batch().await
    };

    timeout(Duration::from_secs(30), hashed).await.unwrap();
    login().await.unwrap();
    assert_eq!(node.password_hashes(), 1);
}
