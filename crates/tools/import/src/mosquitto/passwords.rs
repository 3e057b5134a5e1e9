//! Reads Mosquitto's password file, which has one `name:hash` per line.

use crate::users::{Credential, NewUser, accept};
use crate::{Report, TextFile, hashes};

pub(super) fn read(file: &TextFile, clear_passwords: bool, report: &mut Report) -> Result<Vec<NewUser>, String> {
    let mut candidates = Vec::new();
    for (at, line) in file.statements() {
        match parse(line, clear_passwords) {
            Ok((name, credential)) => candidates.push(NewUser { at, name: name.to_owned(), credential }),
            Err(why) => report.skipped(&at, why),
        }
    }

    accept(candidates, file, report)
}

fn parse(line: &str, clear_passwords: bool) -> Result<(&str, Credential), String> {
    let (name, secret) = line.split_once(':').ok_or("expected a user name, a colon and a password hash")?;
    let secret = secret.trim_ascii();
    let credential = if secret.starts_with('$') || hashes::has_scheme(secret) {
        Credential::Hash(hashes::parse(secret)?)
    } else if secret.rsplit_once(':').is_some_and(|(_, last)| hashes::has_scheme(last)) {
        return Err("a password file cannot hold a user name with a colon; use `rollcall import users`".into());
    } else if clear_passwords {
        Credential::Clear(secret.to_owned())
    } else {
        return Err("the password is in clear text, which Mosquitto rejects; import it with --clear-passwords".into());
    };

    Ok((name.trim_ascii(), credential))
}
