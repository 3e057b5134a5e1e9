//! `cargo xtask fleet`: runs the fleet scenarios at full size.

use crate::plan;
use crate::step::{self, Step, StepTimeout};
use clap::Subcommand;
use std::path::Path;

const BINARY_VARIABLE: &str = "ROLLCALL_BIN";
const NODES_VARIABLE: &str = "ROLLCALL_NODES";

#[derive(Clone, Copy, Subcommand)]
pub(crate) enum Scenario {
    /// Kill a node under a connected fleet, check every status and message, and print the memory per device and the time
    /// to recover.
    Kill {
        /// Number of devices.
        #[arg(long, default_value_t = 100_000)]
        devices: u32,
        /// Number of nodes. All but one must hold the devices within their limit of open files.
        #[arg(long, default_value_t = 7)]
        nodes: u32,
    },
    /// Connect, disconnect and publish on three nodes, and check that memory, disk and open files level off.
    Soak {
        /// Duration in minutes. The total work is fixed, so a shorter run has a higher load.
        #[arg(long, default_value_t = 60)]
        minutes: u32,
    },
    /// Offer ten times the measured login capacity, and check the rates of admissions and successful status queries.
    Logins {
        /// Duration of the overload.
        #[arg(long, default_value_t = 120)]
        seconds: u32,
    },
    /// Count the mesh bytes per device, and check that a node without replicas or clients receives none. Requires root.
    Bystander {
        /// Number of devices of each kind.
        #[arg(long, default_value_t = 2_000)]
        devices: u32,
        /// Number of nodes.
        #[arg(long, default_value_t = 27)]
        nodes: u32,
        /// Number of partitions.
        #[arg(long, default_value_t = 6)]
        partitions: u32,
    },
    /// Kill one of three nodes while device calls are pending, and check every result. Also time a call against MQTT.
    Calls {
        /// Number of calls that are pending at once.
        #[arg(long, default_value_t = 10_000)]
        calls: u32,
        /// Number of timed calls.
        #[arg(long, default_value_t = 5_000)]
        rounds: u32,
    },
    /// Run a seeded schedule of device outages under node faults, and check every alert and count.
    Alerts {
        /// Number of devices.
        #[arg(long, default_value_t = 10_000)]
        devices: u32,
        /// Seed of the schedule; by default a new one.
        #[arg(long)]
        seed: Option<u32>,
    },
    /// Measure the counts, alerts, memory and idle CPU of a fleet with many offline devices.
    Records {
        /// Number of client records.
        #[arg(long, default_value_t = 1_000_000)]
        records: u32,
    },
    /// Open the console of a large fleet in Chromium, and save screenshots in `target/console-screenshots/`.
    Console {
        /// Number of devices.
        #[arg(long, default_value_t = 10_000)]
        devices: u32,
    },
    /// Export a fleet to four sinks while one is down, one is slow and a node is killed, and check every exported status.
    Sinks {
        /// Number of devices.
        #[arg(long, default_value_t = 10_000)]
        devices: u32,
    },
    /// Write numbered messages to PostgreSQL while it and the nodes fail, and check that each is exactly one row.
    PostgresRows {
        /// Number of messages.
        #[arg(long, default_value_t = 1_000_000)]
        rows: u32,
    },
    /// Compare the rows per second of the PostgreSQL sink with those of pgbench.
    PostgresSpeed {
        /// Number of rows.
        #[arg(long, default_value_t = 1_000_000)]
        rows: u32,
    },
    /// Log devices in from the PostgreSQL tables of other brokers, and check their permissions.
    PostgresLogins {
        /// Number of devices for each table layout.
        #[arg(long, default_value_t = 10_000)]
        devices: u32,
    },
    /// Run a fleet under faults, and compare the status table in PostgreSQL with the status query.
    StatusTable {
        /// Number of devices.
        #[arg(long, default_value_t = 10_000)]
        devices: u32,
    },
    /// Damage a status table at random while devices come and go, and check that it is repaired within a minute.
    StatusDamage {
        /// Number of devices.
        #[arg(long, default_value_t = 10_000)]
        devices: u32,
        /// How often the table is damaged.
        #[arg(long, default_value_t = 6)]
        rounds: u32,
        /// Seed of the damage; by default a new one.
        #[arg(long)]
        seed: Option<u32>,
    },
    /// Measure how long the comparison of a status table takes, and its load on the database.
    StatusCost {
        /// Number of client records.
        #[arg(long, default_value_t = 1_000_000)]
        records: u32,
        /// Minimum number of rows. Those without a record are offline.
        #[arg(long, default_value_t = 1_000_000)]
        rows: u32,
    },
    /// Apply the export of one cluster to an empty one, and check that it exports the same.
    Apply {
        /// Number of users.
        #[arg(long, default_value_t = 10_000)]
        users: u32,
    },
}

fn new_seed() -> u32 {
    (plan::new_seed() % u64::from(u32::MAX)) as u32 + 1
}

pub(crate) fn steps(scenario: Scenario) -> Vec<Step> {
    let (filter, sizes) = match scenario {
        Scenario::Kill { devices, nodes } => {
            ("fleet::node_loss", vec![("ROLLCALL_FLEET_DEVICES", devices), ("ROLLCALL_FLEET_NODES", nodes)])
        }
        Scenario::Bystander { devices, nodes, partitions } => (
            "bystander::",
            vec![("ROLLCALL_DEVICES", devices), (NODES_VARIABLE, nodes), ("ROLLCALL_PARTITIONS", partitions)],
        ),
        Scenario::Calls { calls, rounds } => {
            ("calls::", vec![("ROLLCALL_CALLS", calls), ("ROLLCALL_CALL_ROUNDS", rounds)])
        }
        Scenario::Alerts { devices, seed } => {
            let seed = seed.unwrap_or_else(new_seed);
            (
                "fleet::alerts::outages",
                vec![
                    ("ROLLCALL_FLEET_DEVICES", devices),
                    ("ROLLCALL_FLEET_ROUND_S", 36),
                    ("ROLLCALL_FLEET_SEED", seed),
                ],
            )
        }
        Scenario::Records { records } => ("fleet::alerts::many_records", vec![("ROLLCALL_FLEET_RECORDS", records)]),
        Scenario::Console { devices } => {
            let environment = vec![("ROLLCALL_FLEET_DEVICES", devices.to_string())];
            return on_release_build(vec![Step { environment, ..plan::console_drill() }]);
        }
        Scenario::Soak { minutes } => ("fleet::soak", vec![("ROLLCALL_FLEET_SOAK_MINUTES", minutes)]),
        Scenario::Sinks { devices } => ("integration::fleet", vec![("ROLLCALL_FLEET_DEVICES", devices)]),
        Scenario::PostgresRows { rows } => ("integration::postgres::rows", vec![("ROLLCALL_POSTGRES_ROWS", rows)]),
        Scenario::PostgresSpeed { rows } => ("integration::postgres::speed", vec![("ROLLCALL_POSTGRES_ROWS", rows)]),
        Scenario::PostgresLogins { devices } => ("postgres_logins::", vec![("ROLLCALL_FLEET_DEVICES", devices)]),
        Scenario::StatusTable { devices } => {
            ("postgres::status_table::fleet", vec![("ROLLCALL_FLEET_DEVICES", devices)])
        }
        Scenario::StatusDamage { devices, rounds, seed } => (
            "status_table::damage::a_damaged",
            vec![
                ("ROLLCALL_FLEET_DEVICES", devices),
                ("ROLLCALL_FLEET_ROUNDS", rounds),
                ("ROLLCALL_FLEET_SEED", seed.unwrap_or_else(new_seed)),
            ],
        ),
        Scenario::StatusCost { records, rows } => {
            ("status_table::cost", vec![("ROLLCALL_FLEET_RECORDS", records), ("ROLLCALL_FLEET_ROWS", rows)])
        }
        Scenario::Apply { users } => ("manifests::round_trip", vec![("ROLLCALL_APPLY_USERS", users)]),
        Scenario::Logins { seconds } => ("fleet::login_overload", vec![("ROLLCALL_FLEET_OVERLOAD_S", seconds)]),
    };

    let mut steps = plan::cluster(Some(filter));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment = sizes.into_iter().map(|(name, size)| (name, size.to_string())).collect();
        // A scenario that was requested by name must not pass by being skipped.
        run.environment.push(("ROLLCALL_SCENARIOS_ALL", "1".to_owned()));
    }

    on_release_build(steps)
}

/// Makes the last step test a release build, unless `ROLLCALL_BIN` is set. A debug build is too slow for large loads.
pub(crate) fn on_release_build(mut steps: Vec<Step>) -> Vec<Step> {
    if let Some(run) = steps.last_mut().filter(|_| std::env::var_os(BINARY_VARIABLE).is_none()) {
        let binary = Path::new(&step::sibling_binary("rollcall")).with_file_name("../release/rollcall");
        run.environment.push((BINARY_VARIABLE, binary.display().to_string()));
        let arguments = ["build", "--release", "--package", "rollcall-server"];
        steps.insert(0, plan::step("release build", &arguments, "fix the compiler errors"));
    }
    steps
}

/// Sets the cluster size of the scenario that the last step runs.
pub(crate) fn on_nodes(mut steps: Vec<Step>, nodes: u8) -> Vec<Step> {
    if let Some(run) = steps.last_mut() {
        run.environment.push((NODES_VARIABLE, nodes.to_string()));
    }
    steps
}
