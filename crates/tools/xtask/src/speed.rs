//! `cargo xtask speed`: times every interface with `tests/load/speed`.

use crate::step::{Program, Step, StepTimeout};
use crate::{fleet, plan};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The options that `tests/load/speed --help` lists.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn steps(Arguments { arguments }: &Arguments) -> Vec<Step> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let run = plan::speed_step(&arguments, "check that the machine is idle, and read the logs in target/speed/");

    let mut steps = vec![Step {
        program: Some(Program::Script("tests/servers/install")),
        ..plan::step("servers", &[], "install Java and Maven")
    }];
    steps.push(Step { timeout: StepTimeout::None, ..run });
    fleet::on_release_build(steps)
}
