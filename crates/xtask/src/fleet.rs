//! `cargo xtask fleet`: runs the fleet scenarios at full size.

use crate::plan;
use crate::step::{self, Step, StepTimeout};
use clap::Subcommand;
use std::path::Path;

const BINARY_VARIABLE: &str = "ROLLCALL_BIN";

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
    /// Export a fleet to four sinks while one is down, one is slow and a node is killed, and check every exported status.
    Sinks {
        /// Number of devices.
        #[arg(long, default_value_t = 10_000)]
        devices: u32,
    },
}

pub(crate) fn steps(scenario: Scenario) -> Vec<Step> {
    let (filter, sizes) = match scenario {
        Scenario::Kill { devices, nodes } => {
            ("fleet::node_loss", vec![("ROLLCALL_FLEET_DEVICES", devices), ("ROLLCALL_FLEET_NODES", nodes)])
        }
        Scenario::Soak { minutes } => ("fleet::soak", vec![("ROLLCALL_FLEET_SOAK_MINUTES", minutes)]),
        Scenario::Sinks { devices } => ("integration::fleet", vec![("ROLLCALL_FLEET_DEVICES", devices)]),
        Scenario::Logins { seconds } => ("fleet::login_overload", vec![("ROLLCALL_FLEET_OVERLOAD_S", seconds)]),
    };
    let mut environment: Vec<_> = sizes.into_iter().map(|(name, size)| (name, size.to_string())).collect();
    let mut steps = plan::cluster(Some(filter));
    // A debug build is too slow for these loads.
    if std::env::var_os(BINARY_VARIABLE).is_none() {
        let arguments = ["build", "--release", "--package", "rollcall-server"];
        steps.insert(0, plan::step("release build", &arguments, "fix the compiler errors"));
        let binary = Path::new(&step::sibling_binary("rollcall")).with_file_name("../release/rollcall");
        environment.push((BINARY_VARIABLE, binary.display().to_string()));
    }
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment = environment;
    }
    steps
}
