//! `cargo xtask count`: counts the work per message and per status query with `tests/cost/count.py`.

use crate::step::{Program, Step};
use crate::{fleet, plan};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// An optimized Rollcall program with symbols. Default: `ROLLCALL_BIN`, or a new release build.
    program: Option<String>,
    /// Compare with this other Rollcall program.
    #[arg(long, value_name = "PATH")]
    baseline: Option<String>,
    /// Also count the examples `bare_relay` and `bare_server` in this folder.
    #[arg(long, value_name = "DIR")]
    examples: Option<String>,
    /// Run only the cases whose name contains this text; may be repeated.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
}

pub(crate) fn steps(Arguments { program, baseline, examples, only }: &Arguments) -> Vec<Step> {
    let mut options: Vec<&str> = program.as_deref().into_iter().collect();
    options.extend(baseline.iter().flat_map(|path| ["--baseline", path]));
    options.extend(examples.iter().flat_map(|path| ["--examples", path]));
    options.extend(only.iter().flat_map(|text| ["--only", text]));

    let steps = vec![Step {
        program: Some(Program::Script("tests/cost/count.py")),
        ..plan::step("count", &options, "fix the error printed above")
    }];

    if program.is_some() { steps } else { fleet::on_release_build(steps) }
}
