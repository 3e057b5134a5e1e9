//! `cargo xtask capacity`: compares the throughput of cluster sizes with `tests/load/capacity.py`.

use crate::step::{Program, Step};
use crate::{fleet, plan};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Sizes as `NODES` or `NODES:PARTITIONS` (default: 3 9), and the options that `tests/load/capacity.py --help`
    /// lists.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn steps(Arguments { arguments }: &Arguments) -> Vec<Step> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    fleet::on_release_build(vec![Step {
        program: Some(Program::Script("tests/load/capacity.py")),
        ..plan::step("capacity", &arguments, "check that the machine is idle, and read the logs in target/capacity/")
    }])
}
