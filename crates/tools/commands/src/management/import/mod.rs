//! Implements `rollcall import`. The crate `rollcall-import` translates the files, and this module applies the result.

mod arguments;
mod certificates;
mod cluster;
mod configuration;
mod disk;
mod plan;
mod prune;
mod retained;
mod summary;
mod users;

pub use arguments::ImportCommand;

use arguments::{ConflictArguments, EmqxArguments, MosquittoArguments, TargetArguments, UsersArguments};
use cluster::Cluster;
use disk::Disk;
use rollcall_import::{Plan, emqx, emqx::Algorithm, mosquitto};
use rollcall_terminal::failure::Failure;
use rollcall_text_files::read_secret_file;
use summary::Summary;

pub fn run(command: &ImportCommand) -> Result<(), Failure> {
    match command {
        ImportCommand::Mosquitto(arguments) => import_mosquitto(arguments),
        ImportCommand::Emqx(arguments) => import_emqx(arguments),
        ImportCommand::Users(arguments) => {
            let UsersArguments { replace, prune, discard_records, .. } = *arguments;
            let conflicts = ConflictArguments {
                replace,
                prune,
                discard_records,
                keep_policies: false,
                confirmed: Default::default(),
            };
            import(rollcall_import::users::plan(&Disk, &arguments.file)?, &conflicts, &arguments.target)
        }
        ImportCommand::Certificates(arguments) => certificates::import(arguments),
        ImportCommand::Devices(arguments) => super::devices::transfer::import(arguments),
        ImportCommand::Retained(arguments) => retained::import(arguments),
    }
}

fn import_mosquitto(arguments: &MosquittoArguments) -> Result<(), Failure> {
    let input = mosquitto::Input {
        config: arguments.config.as_deref(),
        passwords: arguments.passwords.as_deref(),
        acl: arguments.acl.as_deref(),
        clear_passwords: arguments.clear_passwords,
    };

    let mut plan = mosquitto::plan(&Disk, &input)?;
    let target = &arguments.target;
    if let Some(path) = arguments.write_config.as_deref().filter(|_| !target.dry_run)
        && let Some(text) = plan.configuration.take()
    {
        configuration::write(path, &text, arguments.conflicts.replace)?;
    }

    if arguments.config_only {
        return Summary::new(plan.report, plan.configuration).finish(target, Ok(()));
    }

    import(plan, &arguments.conflicts, target)
}

fn import_emqx(arguments: &EmqxArguments) -> Result<(), Failure> {
    let password = arguments.check_password_file.as_deref().map(read_secret_file).transpose();
    let password = password.map_err(|why| format!("cannot read --check-password-file: {why}"))?;
    let input = emqx::Input {
        users: arguments.users.as_deref(),
        rules: arguments.rules.as_deref(),
        acl: arguments.acl.as_deref(),
        algorithm: arguments.algorithm.as_deref().map(|name| algorithm(name, arguments)).transpose()?,
        known_login: arguments.check_user.as_deref().zip(password.as_deref()),
        allow_unmatched: arguments.no_match == "allow",
        use_username_as_clientid: arguments.use_username_as_clientid,
    };

    import(emqx::plan(&Disk, &input)?, &arguments.conflicts, &arguments.target)
}

fn algorithm(name: &str, arguments: &EmqxArguments) -> Result<Algorithm, String> {
    let missing = |option: &str| format!("--algorithm {name} needs {option}, as set in the EMQX authenticator");
    let position = || {
        arguments.salt_position.as_deref().and_then(|text| text.parse().ok()).ok_or_else(|| missing("--salt-position"))
    };
    Ok(match name {
        "bcrypt" => Algorithm::Bcrypt,
        "plain" => Algorithm::Plain(position()?),
        "pbkdf2" => Algorithm::Pbkdf2 {
            digest: arguments
                .mac_fun
                .as_deref()
                .and_then(|text| text.parse().ok())
                .ok_or_else(|| missing("--mac-fun"))?,
            iterations: arguments.iterations.ok_or_else(|| missing("--iterations"))?,
        },
        _ => Algorithm::Salted(name.parse().map_err(|_| format!("unknown algorithm {name}"))?, position()?),
    })
}

fn import(mut plan: Plan, conflicts: &ConflictArguments, target: &TargetArguments) -> Result<(), Failure> {
    let mut summary = Summary::new(std::mem::take(&mut plan.report), plan.configuration.take());
    let result = match Cluster::connect(target)? {
        Some(cluster) => plan::apply(&cluster, &plan, conflicts, &mut summary),
        None => {
            plan::count_valid(&plan, &mut summary);
            Ok(())
        }
    };

    summary.finish(target, result)
}
