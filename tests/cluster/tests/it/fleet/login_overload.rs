//! Logins arrive at ten times the measured capacity. Each is of a new user with an Argon2id hash, so no cache helps.

use super::scale;
use rollcall_client::mqtt::{Connect, ConnectError, MqttConnection, Version};
use rollcall_test_cluster::{
    Cluster, Options,
    cluster::READY_WITHIN,
    config::{ADMIN, USER},
    deadline::until,
    http::{self, basic},
    open_files,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

const PASSWORD: &str = "secret0";
/// The hash of [`PASSWORD`], with the parameters of the server's own hashes.
const HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$TsQKPpuIpfnOgsN673qscQ$Ti5IF1HbVxSos/3WW1W8XO41jo19u3KadJxG9brHx04";
const IMPORT_BATCH: usize = 2_000;
const USERS_MAX: u32 = 249_000;
/// Logins per second that no core exceeds.
const RATE_PER_CORE_MAX: f64 = 200.0;
const OVERLOAD_FACTOR: f64 = 10.0;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const QUERY_INTERVAL: Duration = Duration::from_millis(50);

fn username(user: u32) -> String {
    format!("device-{user}")
}

fn import(cluster: &Cluster, users: Range<u32>) {
    let authorization = basic(ADMIN.0, ADMIN.1);
    let headers = [("Authorization", authorization.as_str())];
    let last = format!("/api/v1/users/{}", username(users.end - 1));

    let users: Vec<Value> = users.map(|user| json!({ "username": username(user), "password_hash": HASH })).collect();
    let succeeded = |response: http::Response| if response.status == 200 { Ok(()) } else { Err(response.text()) };
    for batch in users.chunks(IMPORT_BATCH) {
        let admin = cluster.nodes[0].addresses.admin;
        let body = json!({ "users": batch }).to_string();
        until("the import", READY_WITHIN, || succeeded(http::post_json(admin, "/api/v1/users", &headers, &body)?));
    }

    for admin in cluster.nodes.iter().map(|node| node.addresses.admin) {
        until("the node has all users", READY_WITHIN, || succeeded(http::request(admin, "GET", &last, &headers)?));
    }
}

/// Logs in once, and returns the time of the CONNACK.
fn log_in(cluster: &Cluster, user: u32) -> impl Future<Output = Result<Instant, ConnectError>> + use<> {
    let target = cluster.nodes[user as usize % cluster.nodes.len()].addresses.mqtt;
    async move {
        let name = username(user);
        let source = Ipv4Addr::new(127, 1, 0, 1 + (user % 250) as u8);
        let connect = Connect::new(Version::V5, &name).account(Some(&name), Some(PASSWORD));
        MqttConnection::open(target, Some(source.into()), &connect, Instant::now() + LOGIN_TIMEOUT).await?;
        Ok(Instant::now())
    }
}

/// Returns the logins per second with a fixed number in flight.
async fn measure_capacity(cluster: &Cluster, users: Range<u32>, in_flight: usize, duration: Duration) -> f64 {
    let started = Instant::now();
    let mut logins = JoinSet::new();
    let mut results = Vec::new();
    for user in users.take_while(|_| started.elapsed() < duration) {
        logins.spawn(log_in(cluster, user));
        if logins.len() >= in_flight {
            results.push(logins.join_next().await.unwrap().unwrap());
        }
    }

    results.extend(logins.join_all().await);
    results.iter().flatten().count() as f64 / started.elapsed().as_secs_f64()
}

/// Starts the logins at a fixed rate, whatever their results. A success has its time since the start.
async fn offer(cluster: &Cluster, users: Range<u32>, rate: f64) -> Vec<Result<Duration, ConnectError>> {
    let started = Instant::now();
    let mut logins = JoinSet::new();
    for (index, user) in users.enumerate() {
        sleep_until(started + Duration::from_secs_f64(index as f64 / rate)).await;
        logins.spawn(log_in(cluster, user));
    }
    logins.join_all().await.into_iter().map(|result| result.map(|at| at - started)).collect()
}

/// Queries the nodes in turn at a fixed rate, so that a stall fails every query that it delays.
async fn query_status(cluster: &Cluster, duration: Duration) -> Vec<bool> {
    let query = |address: SocketAddr, user: u32| {
        let target = http::status_target(&username(user));
        let authorization = basic(USER.0, USER.1);
        let response =
            http::request_within(address, "GET", &target, &[("Authorization", &authorization)], QUERY_TIMEOUT);
        response.is_ok_and(|response| response.status == 200)
    };

    let started = Instant::now();
    let mut queries = JoinSet::new();
    let addresses = cluster.nodes.iter().map(|node| node.addresses.http).cycle();
    for (index, address) in (0..).take_while(|index| QUERY_INTERVAL * *index < duration).zip(addresses) {
        sleep_until(started + QUERY_INTERVAL * index).await;
        queries.spawn_blocking(move || query(address, index));
    }

    queries.join_all().await
}

#[test]
fn at_ten_times_the_login_capacity_admissions_and_status_queries_continue() {
    if !rollcall_test_platforms::linux_provides("other loopback addresses") {
        return;
    }
    let seconds = scale("OVERLOAD_S");
    let _limit = open_files::raised();
    // The hashes take all cores, so no other scenario may run meanwhile.
    let nodes = if seconds.is_some() { 3 } else { 1 };
    let cluster =
        Cluster::start(Options { nodes, alone: Some("measures the login capacity"), ..Options::server_defaults() });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let wanted = seconds.map_or(Duration::from_millis(500), Duration::from_secs);

    let cores = std::thread::available_parallelism().unwrap().get();
    let calibration = wanted / 8;
    let first = (RATE_PER_CORE_MAX * cores as f64 * calibration.as_secs_f64()) as u32;
    import(&cluster, 0..first);
    let capacity = runtime.block_on(measure_capacity(&cluster, 0..first, 2 * cores * nodes, calibration));
    assert!(capacity > 0.0, "no login succeeds even without overload");

    // On a machine with many cores, the cluster's limit of users shortens the run.
    let rate = OVERLOAD_FACTOR * capacity;
    let users = first..USERS_MAX.min(first + (rate * wanted.as_secs_f64()).ceil() as u32);
    let duration = Duration::from_secs_f64(users.len() as f64 / rate);
    import(&cluster, users.clone());
    println!("capacity: {capacity:.1} logins/s; offering {rate:.0}/s for {duration:.1?}");
    let (logins, queries) =
        runtime.block_on(async { tokio::join!(offer(&cluster, users, rate), query_status(&cluster, duration)) });

    let mut rejections = BTreeMap::<String, u64>::new();
    for error in logins.iter().filter_map(|login| login.as_ref().err()) {
        assert!(error.is_retryable(), "a device with the right password would give up: {error}");
        *rejections.entry(error.name()).or_default() += 1;
    }

    // An average over the whole run could hide a late collapse.
    let quarter = duration / 4;
    let admitted_percent = [0, 1, 2, 3].map(|index| {
        let admitted = logins.iter().flatten().filter(|at| (quarter * index..quarter * (index + 1)).contains(*at));
        100.0 * admitted.count() as f64 / quarter.as_secs_f64() / capacity
    });

    let succeeded = queries.iter().filter(|succeeded| **succeeded).count();
    println!(
        "admissions by quarter: {admitted_percent:.0?} % of the capacity; rejections: {rejections:?}; \
         status queries: {succeeded} of {}",
        queries.len()
    );
    assert!(logins.iter().any(Result::is_ok) && succeeded > 0);

    // The short run has too few samples for rates.
    if seconds.is_some() {
        assert!(admitted_percent.iter().all(|percent| *percent > 70.0), "admissions fell below 70 % of the capacity");
        assert!(succeeded * 100 >= queries.len() * 99, "more than 1 % of the status queries failed");
    }
}
