//! The `rollcall` executable. It parses the command line, runs one subcommand, and exits with 0 (success), 1 (failure)
//! or 2 (usage error); `call` and `backup` have further codes. The node is in `rollcall-node`, and the client commands in
//! `rollcall-commands`.

#![forbid(unsafe_code)]

mod cli;
mod completions;
mod configuration;
mod demo;
mod empty_variables;
mod grammar;
mod inspect;
mod log_directives;
mod serve;
mod signals;
mod telemetry;
mod traces;

use clap::{CommandFactory as _, FromArgMatches as _};
use cli::{Cli, Command, ConfigCommand};
use rollcall_commands::{call, context, management, mqtt, status, watch};
use rollcall_terminal::{failure::Failure, output};
use std::{ffi::c_long, process::ExitCode};

/// Uses mimalloc, because messages are allocated on one thread and freed on another, which is slow with the C library's
/// allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Freed blocks of this size return to the operating system at once. mimalloc's default of 32 MiB misses the 19 MiB of
/// a password hash, which then stay resident on an idle node.
const IMMEDIATE_PURGE_KIB: c_long = 16 * 1024;

fn main() -> ExitCode {
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_immediate_size, IMMEDIATE_PURGE_KIB);

    let command = grammar::help::grouped(empty_variables::ignore(Cli::command()));
    let words = grammar::normalize(&command, std::env::args_os().collect());

    // On a usage error, this exits with code 2.
    let matches = command.get_matches_from(words);
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    // Completions and man pages are installed for all accounts.
    if !matches!(cli.command, Command::Completions(_) | Command::ManPages { .. }) {
        rollcall_platform::private_files::restrict_new_files();
    }

    match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            for sentence in failure.messages() {
                output::print_stderr(sentence);
            }
            ExitCode::from(failure.exit_code())
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Server(arguments) => serve::run(&arguments),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Status(arguments) => status::run(&arguments),
        Command::Watch(arguments) => watch::run(&arguments),
        Command::RollCall(arguments) => management::fleets::roll_call::run(&arguments),
        Command::Fleets(arguments) => management::fleets::run(&arguments),
        Command::Alerts(arguments) => management::fleets::alerts::run(&arguments),
        Command::Nodes(arguments) => management::nodes(&arguments),
        Command::CanStop(arguments) => management::fault_tolerance::can_stop(&arguments),
        Command::Clients(command) => management::clients::run(&command),
        Command::Pub(arguments) => mqtt::publish::run(&arguments),
        Command::Call(arguments) => call::run(&arguments),
        Command::Sub(arguments) => mqtt::subscribe::run(&arguments),
        Command::Trace(arguments) => management::trace::run(&arguments),
        Command::Topics(arguments) => management::subscriptions::topics(&arguments),
        Command::Subscriptions(command) => management::subscriptions::run(&command),
        Command::Limits(command) => management::limits::run(&command),
        Command::TopicMetrics(command) => management::topic_metrics::run(&command),
        Command::Retained(command) => management::retained::run(&command),
        Command::ClientIdRules(arguments) => management::client_id_rules::run(&arguments),
        Command::BlockRules(command) => management::block_rules::run(&command),
        Command::RevocationLists(command) => management::revocation_lists::run(&command),
        Command::Tokens(command) => management::tokens::run(&command),
        Command::Audit(arguments) => management::audit::list(&arguments),
        Command::Context(command) => context::run(&command),
        Command::Kick(arguments) => management::clients::kick(&arguments),
        Command::Sessions(command) => management::sessions::run(&command),
        Command::Join(arguments) => management::membership::join(&arguments),
        Command::Leave(arguments) => management::membership::leave(&arguments),
        Command::Replicas(arguments) => management::replicas::run(&arguments),
        Command::Backup(arguments) => management::backup::backup(&arguments, rollcall_node::backup_from_data),
        Command::Restore(arguments) => management::backup::restore(&arguments),
        Command::Drain(arguments) => management::drain(&arguments),
        Command::Rebalance(arguments) => management::rebalance::rebalance(&arguments),
        Command::Login(arguments) => management::sso::login(&arguments),
        Command::Logout(arguments) => management::sso::logout(&arguments),
        Command::Sso(command) => management::sso::run(&command),
        Command::Logins(command) => management::logins::run(&command),
        Command::Rejections(arguments) => management::refusals::list(&arguments),
        Command::LogLevel(arguments) => management::log_level::log_level(&arguments),
        Command::Users(command) => management::users::run(&command),
        Command::Alarms(arguments) => management::alarms::list(&arguments),
        Command::Listeners(arguments) => management::node_status::listeners(&arguments),
        Command::Settings(arguments) => management::node_status::settings(&arguments),
        Command::Devices(command) => management::devices::run(&command),
        Command::Import(command) => management::import::run(&command),
        Command::Export(arguments) => management::manifests::export(&arguments),
        Command::Apply(arguments) => management::manifests::apply(&arguments),
        Command::Policies(command) => management::policies::run(&command),
        Command::Resources(command) => management::resources::run(&command),
        Command::Rules(command) => management::integration::rules(&command),
        Command::Sinks(command) => management::integration::sinks(&command),
        Command::Sources(command) => management::integration::sources(&command),
        Command::History(command) => management::history::run(&command),
        Command::Inspect(arguments) => inspect::run(&arguments),
        Command::Bench(arguments) => rollcall_bench::run(&arguments),
        Command::Config(ConfigCommand::Check(arguments)) => configuration::check(&arguments),
        Command::Config(ConfigCommand::Show(arguments)) => configuration::show(&arguments),
        Command::Completions(arguments) => completions::print(arguments.shell),
        Command::ManPages { directory } => completions::write_man_pages(&directory),
    }
}
