//! Treats an empty environment variable for a file as unset, as Compose and CI templates expect.
//!
//! Other variables keep their empty value. A password can be empty, and an empty URL must not select another cluster.

use clap::{Arg, Command};

pub(crate) fn ignore(command: Command) -> Command {
    command.mut_args(ignore_in_argument).mut_subcommands(ignore)
}

fn ignore_in_argument(argument: Arg) -> Arg {
    let is_file = argument.get_value_names().unwrap_or_default().iter().any(|name| name.as_str() == "FILE");
    let is_empty = argument.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    if is_file && is_empty { argument.env(None::<&'static str>) } else { argument }
}
