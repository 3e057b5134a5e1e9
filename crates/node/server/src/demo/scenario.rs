//! The demo's steps, and the client statuses that every node must report after each step.

use super::{
    ADMIN_PASSWORD, ADMIN_USERNAME, LEASE_MS, PASSWORD, USERNAME,
    checker::{ClientLocation, ReportedStatus, StatusChecker},
    devices::Devices,
    fleet,
    node_process::NodeProcess,
    queries::{self, POLL_INTERVAL},
};
use rollcall_client::http::basic;
use rollcall_terminal::{failure::Failure, output};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tokio::time::{MissedTickBehavior, interval};

/// How long the demo retries queries that fail with 503 after a client connects. Any successful query must report the
/// client as online once it has its CONNACK.
const ONLINE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may still be reported online after a clean DISCONNECT, while its release is committed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a killed node's clients may still be reported online: the lease duration, plus one second, plus time for
/// one election in case the node was a leader.
const FENCE_TIMEOUT: Duration = Duration::from_millis(LEASE_MS + 1_000 + 3_000);
/// How long a restarted node may take until it serves status queries.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between checks that all nodes are still running after the last step.
const MONITOR_INTERVAL: Duration = Duration::from_millis(500);
/// The index of the node that the demo kills.
const VICTIM: usize = 2;
/// The client ids in the printed table. The last one connects in the second step.
const IDS: [&str; 7] =
    ["VIN0000001", "VIN0000002", "VIN0000003", "VIN0000004", "VIN0000005", "VIN0000006", "VIN0000007"];

/// The demo's nodes and devices, and the node that each device is connected to.
pub(super) struct Scenario {
    nodes: Vec<NodeProcess>,
    devices: Devices,
    expected: BTreeMap<String, ClientLocation>,
}

impl Scenario {
    pub(super) fn new(nodes: Vec<NodeProcess>) -> Scenario {
        Scenario { nodes, devices: Devices::default(), expected: BTreeMap::new() }
    }

    /// Runs all steps. Fails at the first status that is wrong or does not change in time.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        output::line("\nSix devices connect, two to each node.")?;
        for (place, id) in IDS[..6].iter().enumerate() {
            self.connect_device(id, place % self.nodes.len()).await?;
        }
        self.verify_statuses(&self.expected.clone(), ONLINE_TIMEOUT).await?;

        output::line(format_args!(
            "\n{} disconnects, {} moves from n1 to n2, {} connects to n3.",
            IDS[1], IDS[3], IDS[6]
        ))?;
        self.connect_device(IDS[3], 1).await?;
        self.connect_device(IDS[6], VICTIM).await?;
        let before = self.expected.clone();
        self.devices.disconnect(IDS[1]);
        self.expected.insert(IDS[1].to_owned(), None);
        self.verify_statuses(&before, RELEASE_TIMEOUT).await?;

        let before = self.expected.clone();
        let victim = self.nodes[VICTIM].name().to_owned();
        let pid = self.nodes[VICTIM].pid_text();
        let lost: Vec<&str> =
            IDS.into_iter().filter(|id| self.expected.get(*id) == Some(&Some(victim.clone()))).collect();
        output::line(format_args!("\nkill -9 {pid}: {victim} is down, which disconnects {}.", lost.join(", ")))?;

        let killed = Instant::now();
        self.nodes[VICTIM].kill()?;
        self.devices.forget(&lost);

        for id in &lost {
            self.expected.insert((*id).to_owned(), None);
        }

        self.verify_statuses(&before, FENCE_TIMEOUT).await?;
        output::line(format_args!(
            "The surviving nodes report the correct status {:.1} s after the kill (the lease is {:.0} s).",
            killed.elapsed().as_secs_f64(),
            Duration::from_millis(LEASE_MS).as_secs_f64()
        ))?;

        self.nodes[VICTIM].start()?;
        let pid = self.nodes[VICTIM].pid_text();
        output::line(format_args!("\n{victim} restarts (process {pid}) and its devices reconnect."))?;
        queries::wait_until_all_respond(&mut self.nodes, RESTART_TIMEOUT).await?;
        for id in &lost {
            self.connect_device(id, VICTIM).await?;
        }
        self.verify_statuses(&self.expected.clone(), ONLINE_TIMEOUT).await?;

        let online: Vec<&str> = IDS.into_iter().filter(|id| *id != IDS[1]).collect();
        fleet::run(&self.nodes, &mut self.devices, &online, IDS[1]).await?;
        self.print_suggestions()
    }

    fn print_suggestions(&self) -> Result<(), Failure> {
        output::line("\nQuery any node:")?;
        for node in &self.nodes {
            output::line(format_args!(
                "  curl --header \"Authorization: {}\" http://127.0.0.1:{}/client-id/{}/status",
                basic(USERNAME, PASSWORD),
                node.ports().http,
                IDS[0]
            ))?;
        }

        let url = format!("http://127.0.0.1:{}", self.nodes[0].ports().http);
        let curl = format!("curl --user {USERNAME}:{PASSWORD}");
        output::line("\nCount the fleet, list its alerts, call a device:")?;
        output::line(format_args!("  {curl} {url}{}\n  {curl} {url}/alerts", fleet::COUNTS_PATH))?;
        output::line(format_args!("  {curl} --data unlock '{url}{}'", fleet::call_path(IDS[0])))?;

        let admin = self.nodes[0].ports().admin;
        output::line(format_args!(
            "\nConsole: http://127.0.0.1:{admin}/ (user {ADMIN_USERNAME}, password {ADMIN_PASSWORD})"
        ))?;
        output::line("  Open the fleet \"cars\", or subscribe to telemetry/# in the test client.")?;
        output::line(format_args!("  On the page of {0}, trace its packets, or call it on commands/{0}/:id.\n", IDS[0]))
    }

    /// Keeps the cluster running. Returns only with an error, when a node exits.
    pub(super) async fn keep_running(&mut self) -> Result<(), Failure> {
        let mut looks = interval(MONITOR_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            self.nodes.iter_mut().try_for_each(NodeProcess::check_running)?;
        }
    }

    /// Drains all nodes concurrently and waits for them to exit.
    pub(super) async fn shut_down(mut self, longest: Duration) {
        let deadline = Instant::now() + longest;
        self.nodes.iter().for_each(NodeProcess::terminate);
        for node in &mut self.nodes {
            node.wait(deadline).await;
        }
    }

    async fn connect_device(&mut self, id: &str, node: usize) -> Result<(), Failure> {
        self.devices.connect(id, &self.nodes[node]).await?;
        self.expected.insert(id.to_owned(), Some(self.nodes[node].name().to_owned()));
        Ok(())
    }

    /// Queries every running node for every client, repeats that until all responses are correct, and prints the final
    /// responses.
    async fn verify_statuses(
        &mut self,
        before: &BTreeMap<String, ClientLocation>,
        longest: Duration,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + longest;
        let mut verdict = StatusChecker::new(before.clone(), self.expected.clone());
        let mut rounds = interval(POLL_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            rounds.tick().await;
            self.nodes.iter_mut().try_for_each(NodeProcess::check_running)?;

            let begun = Instant::now();
            let mut table: Vec<Vec<Option<ReportedStatus>>> = vec![Vec::new(); IDS.len()];
            let mut all_right = true;
            let mut wrong = None;
            for node in &self.nodes {
                for (place, id) in IDS.iter().enumerate() {
                    if !node.is_up() {
                        table[place].push(None);
                        continue;
                    }

                    let seen = queries::query_status(node.ports().http, id).await;
                    match verdict.check_response(node.name(), id, &seen) {
                        Ok(right) => all_right &= right,
                        Err(sentence) => wrong = wrong.or(Some(sentence)),
                    }

                    table[place].push(Some(seen));
                }
            }

            if let Some(sentence) = wrong {
                self.print(&table)?;
                return Err(Failure::new(sentence));
            }

            if all_right {
                return self.print(&table);
            }

            // Compare the deadline with the time at which these queries started, so that slow responses alone do not
            // fail the check.
            if begun >= deadline {
                self.print(&table)?;
                return Err(Failure::new(format!(
                    "the reported statuses are still not correct after {:.1} s",
                    longest.as_secs_f64()
                )));
            }
        }
    }

    fn print(&self, table: &[Vec<Option<ReportedStatus>>]) -> Result<(), Failure> {
        let titles: Vec<String> =
            self.nodes.iter().map(|node| format!("{} :{}", node.name(), node.ports().http)).collect();
        let mut header = vec!["client id"];
        header.extend(titles.iter().map(String::as_str));

        let rows: Vec<Vec<String>> = IDS
            .iter()
            .zip(table)
            .map(|(id, row)| {
                let cells = row.iter().map(|seen| match seen {
                    None => "(down)".to_owned(),
                    Some(ReportedStatus::Online { node }) => format!("online ({node})"),
                    Some(ReportedStatus::Offline) => "offline".to_owned(),
                    Some(ReportedStatus::Unknown(why)) => format!("? {why}"),
                });

                std::iter::once((*id).to_owned()).chain(cells).collect()
            })
            .collect();

        output::print(output::table(&header, &rows, &mut Vec::new(), true))
    }
}
