//! Implements `rollcall users`, which lists, adds and removes users and changes their roles and passwords.

use super::{
    Api, Method,
    arguments::{
        Change, NamedArguments, NewPasswordArguments, Removal, UserListArguments, UserPasswordArguments, UserRole,
        UserSetArguments, UsersCommand,
    },
    findings::{dry_run_delete, dry_run_put},
    listing::parameters,
    received::Received,
    table::table,
};
use crate::utc::utc;
use rollcall_api_model::{GivenPassword, GivenUser, PreviousPassword, User, Users, password_weakness};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use rollcall_text_files::{SecretFile, secret_warning};
use serde_json::json;
use std::{
    fs::File,
    io::{self, BufRead as _, IsTerminal as _, Read},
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
        UsersCommand::EndOverlap(arguments) => end_overlap(arguments),
        UsersCommand::Remove(removal) => remove(removal),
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
    let mut objects = Vec::new();
    let mut users = Vec::new();

    let mut after = String::new();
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
    let client = Api::new(api)?;
    let mut user: Received<User> = client.read(&path(name))?;
    let previous = user.body.overlap_ends_at.map(|_| read_previous_password(&client, name)).transpose()?;

    if api.json {
        if let Some(previous) = previous {
            user.json["previous_password"] = json!(previous);
        }
        return output::json(user.json);
    }

    print_table(vec![user.body])?;
    previous.map_or(Ok(()), print_previous_password)
}

/// Reads all pages.
fn read_previous_password(api: &Api, name: &str) -> Result<PreviousPassword, Failure> {
    let path = format!("{}/previous-password?limit={PAGE_SIZE}", path(name));
    let first: Received<PreviousPassword> = api.read(&path)?;
    let mut previous = first.body;

    while let Some(after) = previous.next.take() {
        let page: Received<PreviousPassword> = api.read(&format!("{path}&after={}", encode_segment(&after)))?;
        previous.client_ids.extend(page.body.client_ids);
        previous.next = page.body.next;
    }

    Ok(previous)
}

fn print_previous_password(previous: PreviousPassword) -> Result<(), Failure> {
    let PreviousPassword { ends_at, connections, client_ids, logins, missing_nodes, .. } = previous;
    output::print(format!(
        "\nthe previous password is valid until {}; connections with it: {connections}\n",
        utc(ends_at)
    ))?;

    if !client_ids.is_empty() {
        output::print(format!("\n{}", table(&["connected client"], client_ids, |client_id| vec![client_id])))?;
    }

    if !logins.is_empty() {
        let rows = table(&["last login with it", "client", "address"], logins, |login| {
            vec![utc(login.at), login.client_id.unwrap_or_else(|| "(HTTP)".to_owned()), login.address]
        });
        output::print(format!("\n{rows}"))?;
    }

    if !missing_nodes.is_empty() {
        output::print_stderr(format_args!("warning: no response from {}", printable(&missing_nodes.join(", "))));
    }
    Ok(())
}

fn end_overlap(NamedArguments { name, api }: &NamedArguments) -> Result<(), Failure> {
    Api::new(api)?.delete(&format!("{}/previous-password", path(name)))?;

    let ended = json!({ "username": name, "overlap_ended": true });
    output::print_result(api.json, &ended, format_args!("only the current password of {} is valid", printable(name)))
}

fn set(Change { of: arguments, dry_run }: &Change<UserSetArguments>) -> Result<(), Failure> {
    let name = &arguments.name;
    let role = arguments.role.map(UserRole::to_model);
    let api = Api::new(&arguments.api)?;
    let path = path(name);
    let exists = match api.get(&path) {
        Ok(_) => true,
        Err(failure) if matches!(failure.messages(), [why] if why.starts_with("404:")) => false,
        Err(failure) => return Err(failure),
    };

    let password = password_to_set(arguments, !exists || role.is_none() || arguments.overlap.is_some())?;
    let keeps_password = password.is_none();
    let overlap_s = arguments.overlap.map(u64::from);
    let body = json!(GivenUser { role, password: password.clone(), overlap_s, ..GivenUser::default() }).to_string();
    if *dry_run {
        dry_run_put(&arguments.api, &path, &[], &body)?;
        if !keeps_password && !arguments.api.json {
            let effect = if exists { "get the new password" } else { "be added" };
            output::print_stderr(format_args!("note: {} would {effect}", printable(name)));
        }
        return Ok(());
    }

    let user: Received<User> = serde_json::from_slice(&api.send(Method::Put, &path, &[], &body)?)
        .map_err(|_| Failure::new("the response is not a user"))?;

    if let Some(password) = &password {
        warn_about_password(name, password);
    }

    let name = printable(name);
    let role = &user.body.role;
    let mut sentence = match (exists, keeps_password) {
        (false, _) => format!("{name} is added with role {role}"),
        (true, false) => format!("{name} has role {role} and the new password"),
        (true, true) => format!("{name} has role {role}; the password is unchanged"),
    };

    if let Some(ends_at) = user.body.overlap_ends_at {
        sentence += &format!("; the previous password is valid until {}", utc(ends_at));
    }

    output::print_result(arguments.api.json, &user.json, sentence)
}

/// Reads a pipe or file only on request, because it may never end, or may hold the input of a shell's loop.
fn password_to_set(arguments: &UserSetArguments, is_required: bool) -> Result<Option<String>, Failure> {
    if arguments.password_stdin {
        let password = read_only_line(io::stdin().lock());
        return password
            .map(Some)
            .map_err(|why| Failure::new(format!("cannot use the input of --password-stdin: {why}")));
    }

    let may_have_input = io::stdin().as_fd().try_clone_to_owned().is_ok_and(|input| is_redirected(&File::from(input)));
    if let Some(password) = &arguments.new_password {
        if may_have_input {
            output::print_stderr(
                "note: the password is from --new-password or its variable; standard input is not read",
            );
        }
        return Ok(Some(password.clone()));
    }

    match (is_required, may_have_input) {
        (true, _) if io::stdin().is_terminal() => {
            output::print_stderr("type the new password, which will be visible, and press Enter");
            password(&NewPasswordArguments { new_password: None }).map(Some)
        }
        (true, _) => {
            Err(Failure::new("no password given; use --password-stdin, --new-password or ROLLCALL_NEW_PASSWORD"))
        }
        (false, true) => Err(Failure::new(
            "standard input is a pipe or file; nothing was changed. Add --password-stdin to read the password from \
             it, or `< /dev/null` to change only the role",
        )),
        (false, false) => Ok(None),
    }
}

/// Returns false for a terminal and for the null device.
fn is_redirected(input: &File) -> bool {
    input.metadata().is_ok_and(|metadata| !metadata.file_type().is_char_device())
}

fn read_only_line(input: impl Read) -> Result<String, String> {
    let line = SecretFile::read(input)?.secret()?;
    if line.contains(['\r', '\n']) { Err("it has more than one line".to_owned()) } else { Ok(line) }
}

fn remove(removal: &Removal<NamedArguments>) -> Result<(), Failure> {
    let Change { of: arguments, dry_run } = &removal.change;
    let name = &arguments.name;
    if *dry_run {
        return dry_run_delete(&arguments.api, &path(name));
    }

    Api::new(&arguments.api)?.delete(&removal.confirm(&path(name)))?;
    let removed = json!({ "username": name, "removed": true });
    output::print_result(arguments.api.json, &removed, format_args!("{} is removed", printable(name)))
}

fn change_password(arguments: &UserPasswordArguments) -> Result<(), Failure> {
    let password = password(&arguments.new)?;
    let overlap_s = arguments.overlap.map(u64::from);
    let body = json!(GivenPassword { password: password.clone(), overlap_s, reject_weak_password: false });
    let name = &arguments.name;
    Api::new(&arguments.api)?.send(Method::Put, &format!("{}/password", path(name)), &[], &body.to_string())?;
    warn_about_password(name, &password);
    let changed = json!({ "username": name, "password_changed": true });
    output::print_result(arguments.api.json, &changed, format_args!("changed the password of {}", printable(name)))
}

/// A node accepts a weak password for role `client`, because scripts set those that deployed devices already have.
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

    let mut line = Vec::new();
    let mut input = io::stdin().lock().take(PASSWORD_LINE_BYTES_MAX);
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
    fn a_pipe_and_even_an_empty_file_count_as_input() {
        let (reader, _writer) = io::pipe().unwrap();
        assert!(is_redirected(&File::from(std::os::fd::OwnedFd::from(reader))));
        assert!(is_redirected(&tempfile::tempfile().unwrap()));
        assert!(!is_redirected(&File::open("/dev/null").unwrap()));
    }

    #[test]
    fn a_password_on_standard_input_is_exactly_one_line() {
        for input in ["a b", "a b\n", "\u{feff}a b\r\n"] {
            assert_eq!(read_only_line(input.as_bytes()).unwrap(), "a b");
        }
        for input in ["", "\n", "a\nb\n", "\na"] {
            assert!(read_only_line(input.as_bytes()).is_err(), "{input:?}");
        }
    }
}
