//! Implements `rollcall users`, which lists, adds and removes users and changes their roles and passwords.

use super::{
    Api, Method,
    arguments::{
        Change, NamedArguments, NewPasswordArguments, UserAddArguments, UserListArguments, UserPasswordArguments,
        UserRole, UserRoleArguments, UserSetArguments, UsersCommand,
    },
    findings::{dry_run_delete, dry_run_put},
    listing::parameters,
    received::Received,
    table::table,
};
use rollcall_api_model::{GivenPassword, GivenUser, User, Users, password_weakness};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use rollcall_text_files::{SecretFile, secret_warning};
use serde_json::json;
use std::{
    fs::File,
    io::{self, BufRead as _, Read as _, Seek as _},
    os::{fd::AsFd as _, unix::fs::FileTypeExt as _},
};

/// The number of users per request.
const PAGE_SIZE: u64 = 1000;
/// Longer than any password that a node accepts.
const PASSWORD_LINE_BYTES_MAX: u64 = 8 << 10;

pub fn run(command: &UsersCommand) -> Result<(), Failure> {
    match command {
        UsersCommand::List(arguments) => list(arguments),
        UsersCommand::Show(arguments) => show(arguments),
        UsersCommand::Set(arguments) => set(arguments),
        UsersCommand::Add(arguments) => add(arguments),
        UsersCommand::Role(arguments) => change_role(arguments),
        UsersCommand::Remove(Change { of, dry_run: true }) => dry_run_delete(&of.api, &path(&of.name)),
        UsersCommand::Remove(change) => remove(&change.of),
        UsersCommand::Password(arguments) => change_password(arguments),
    }
}

fn path(name: &str) -> String {
    format!("users/{}", encode_segment(name))
}

fn list(arguments: &UserListArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let role = arguments.role.map(|role| role.to_model().to_string());
    let filters = parameters(&[("search", &arguments.search), ("role", &role)]);
    let (mut objects, mut users, mut after) = (Vec::new(), Vec::new(), String::new());
    loop {
        let page: Received<Users> = api.read(&format!("users?limit={PAGE_SIZE}{filters}{after}"))?;
        if arguments.api.json {
            objects.extend_from_slice(page.json_items());
        } else {
            users.extend(page.body.users);
        }
        match page.body.next {
            Some(next) => after = format!("&after={}", encode_segment(&next)),
            None => break,
        }
    }
    if arguments.api.json {
        return output::json_list("users", &objects, arguments.api.json_lines);
    }
    print_table(users)
}

fn print_table(users: Vec<User>) -> Result<(), Failure> {
    output::print(table(&["user", "role"], users, |user| vec![user.username, user.role.to_string()]))
}

fn show(NamedArguments { name, api }: &NamedArguments) -> Result<(), Failure> {
    let user: Received<User> = Api::new(api)?.read(&path(name))?;
    if api.json { output::json(user.json) } else { print_table(vec![user.body]) }
}

fn set(Change { of: arguments, dry_run }: &Change<UserSetArguments>) -> Result<(), Failure> {
    let (name, role) = (&arguments.name, arguments.role.map(UserRole::to_model));
    let (api, path) = (Api::new(&arguments.api)?, path(name));
    let exists = match api.get(&path) {
        Ok(_) => true,
        Err(failure) if matches!(failure.messages(), [why] if why.starts_with("404:")) => false,
        Err(failure) => return Err(failure),
    };
    let keeps_password = exists && role.is_some() && arguments.new.new_password.is_none() && !stdin_has_password()?;
    let password = if keeps_password { None } else { Some(password(&arguments.new)?) };
    let body = json!(GivenUser { role, password: password.clone(), ..GivenUser::default() }).to_string();
    if *dry_run {
        return dry_run_put(&arguments.api, &path, &[], &body);
    }
    let user: Received<User> = serde_json::from_slice(&api.send(Method::Put, &path, &[], &body)?)
        .map_err(|_| Failure::new("the response is not a user"))?;
    if let Some(password) = &password {
        warn_about_password(name, password);
    }
    let (name, role) = (printable(name), &user.body.role);
    let sentence = match (exists, keeps_password) {
        (false, _) => format!("{name} is added with role {role}"),
        (true, false) => format!("{name} has role {role} and the new password"),
        (true, true) => format!("{name} has role {role}; the password is unchanged"),
    };
    output::print_result(arguments.api.json, &user.json, sentence)
}

fn stdin_has_password() -> Result<bool, Failure> {
    let found = io::stdin().as_fd().try_clone_to_owned().and_then(|input| has_password(&File::from(input)));
    found.map_err(|error| Failure::io("cannot read standard input", &error))?.ok_or_else(|| {
        Failure::new(
            "the user exists, and the pipe on standard input may or may not hold a password; nothing was changed. \
             To keep the password, add `< /dev/null`. To change it, use `< FILE` or ROLLCALL_NEW_PASSWORD, or omit --role",
        )
    })
}

/// Returns `None` for a pipe or socket, because reading it could block forever or take a line from a shell's loop.
/// A file that is partly read belongs to such a loop.
fn has_password(mut input: &File) -> io::Result<Option<bool>> {
    let metadata = input.metadata()?;
    if metadata.is_file() {
        return Ok(Some(metadata.len() > 0 && input.stream_position()? == 0));
    }
    Ok(metadata.file_type().is_char_device().then_some(false))
}

fn add(arguments: &UserAddArguments) -> Result<(), Failure> {
    let (name, role) = (&arguments.name, arguments.role.to_model());
    let password = password(&arguments.new)?;
    let body = json!(GivenUser { role: Some(role), password: Some(password.clone()), ..GivenUser::default() });
    // `If-None-Match` prevents overwriting an existing user's password.
    let sent = Api::new(&arguments.api)?.send(Method::Put, &path(name), &[("If-None-Match", "*")], &body.to_string());
    sent.map_err(|failure| match failure.messages() {
        [why] if why.starts_with("412") => {
            Failure::new(format!("412: {} already exists; change it with `rollcall users set`", printable(name)))
        }
        _ => failure,
    })?;
    warn_about_password(name, &password);
    let added = json!({ "username": name, "role": role });
    output::print_result(arguments.api.json, &added, format_args!("{} is added with role {role}", printable(name)))
}

fn change_role(Change { of: arguments, dry_run }: &Change<UserRoleArguments>) -> Result<(), Failure> {
    let (name, role) = (&arguments.name, arguments.role.to_model());
    let (api, path) = (Api::new(&arguments.api)?, path(name));
    // Fail if the user does not exist: creating one would require a password.
    api.get(&path)?;
    let body = json!(GivenUser { role: Some(role), ..GivenUser::default() });
    if *dry_run {
        return dry_run_put(&arguments.api, &path, &[], &body.to_string());
    }
    api.send(Method::Put, &path, &[("If-Match", "*")], &body.to_string())?;
    let changed = json!({ "username": name, "role": role });
    output::print_result(arguments.api.json, &changed, format_args!("{} has role {role}", printable(name)))
}

fn remove(arguments: &NamedArguments) -> Result<(), Failure> {
    let name = &arguments.name;
    Api::new(&arguments.api)?.delete(&path(name))?;
    let removed = json!({ "username": name, "removed": true });
    output::print_result(arguments.api.json, &removed, format_args!("{} is removed", printable(name)))
}

fn change_password(arguments: &UserPasswordArguments) -> Result<(), Failure> {
    let password = password(&arguments.new)?;
    let body = json!(GivenPassword { password: password.clone(), reject_weak_password: false });
    let name = &arguments.name;
    Api::new(&arguments.api)?.send(Method::Put, &format!("{}/password", path(name)), &[], &body.to_string())?;
    warn_about_password(name, &password);
    let changed = json!({ "username": name, "password_changed": true });
    output::print_result(arguments.api.json, &changed, format_args!("changed the password of {}", printable(name)))
}

/// Only a warning, because scripts set the passwords that deployed devices already have.
fn warn_about_password(name: &str, password: &str) {
    if let Some(problem) = secret_warning(password) {
        output::print_stderr(format_args!("warning: the new password {problem}"));
    }
    if let Some(why) = password_weakness(name, password) {
        output::print_stderr(format_args!("warning: {why}"));
    }
}

fn password(arguments: &NewPasswordArguments) -> Result<String, Failure> {
    if let Some(password) = &arguments.new_password {
        return Ok(password.clone());
    }
    let (mut line, mut input) = (Vec::new(), io::stdin().lock().take(PASSWORD_LINE_BYTES_MAX));
    input.read_until(b'\n', &mut line).map_err(|error| Failure::io("cannot read standard input", &error))?;
    // A line feed has a second byte in little-endian UTF-16.
    if line.starts_with(&[0xFF, 0xFE]) && line.ends_with(b"\n") {
        line.push(0);
    }
    let text = SecretFile::read(&line[..]).map_err(|why| format!("cannot read standard input: {why}"))?;
    let missing = "no password given; use --new-password, ROLLCALL_NEW_PASSWORD or a line on standard input";
    text.secret().map_err(|_| Failure::new(missing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unread_file_replaces_a_password_and_a_pipe_is_ambiguous() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(has_password(file.as_file()).unwrap(), Some(false));
        std::fs::write(file.path(), "a\nb\n").unwrap();
        assert_eq!(has_password(file.as_file()).unwrap(), Some(true));
        file.read_exact(&mut [0; 2]).unwrap();
        assert_eq!(has_password(file.as_file()).unwrap(), Some(false));
        assert_eq!(has_password(&File::open("/dev/null").unwrap()).unwrap(), Some(false));
        let (reader, _writer) = io::pipe().unwrap();
        assert_eq!(has_password(&File::from(std::os::fd::OwnedFd::from(reader))).unwrap(), None);
    }
}
