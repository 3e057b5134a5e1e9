//! Reads EMQX's users from CSV or JSON, and checks the hash settings with a known password.

use super::{Algorithm, Input, SaltPosition};
use crate::users::{Credential, NAME_COLUMNS, NewUser, accept, column, report_unused_columns, rows};
use crate::{Location, Report, TextFile};
use rollcall_passwords::ForeignHash;
use rollcall_text_files::Table;
use serde_json::Value;

struct Record {
    at: Location,
    name: String,
    password: String,
    hash: String,
    salt: String,
    is_superuser: bool,
}

/// Returns the users, and the sorted names of the superusers.
pub(super) fn read(
    file: &TextFile,
    input: &Input<'_>,
    report: &mut Report,
) -> Result<(Vec<NewUser>, Vec<String>), String> {
    let is_json = file.text.trim_start().starts_with(['[', '{']);
    let records = if is_json { read_json(file)? } else { read_csv(file, report)? };
    let needs_algorithm = records.iter().any(|record| !record.hash.is_empty() && !record.hash.starts_with("$2"));
    if needs_algorithm && input.algorithm.is_none() {
        return Err(format!(
            "{}: the file does not state how its passwords are hashed; pass the authenticator's \
             password_hash_algorithm as --algorithm and --salt-position",
            file.whole()
        ));
    }

    let algorithm = input.algorithm.unwrap_or(Algorithm::Bcrypt);
    match input.known_login {
        Some(login) => check_login(&records, algorithm, login).map_err(|why| format!("{}: {why}", file.whole()))?,
        None if needs_algorithm => {
            report.differs(&file.whole(), "the hash settings are not verified; pass a known login with --check-user");
        }
        None => {}
    }

    let mut candidates = Vec::new();
    let mut superusers = Vec::new();
    let mut ordinary = Vec::new();
    for record in records {
        if record.is_superuser { &mut superusers } else { &mut ordinary }.push(record.name.clone());
        match credential(&record, algorithm) {
            Ok(credential) => candidates.push(NewUser { at: record.at, name: record.name, credential }),
            Err(why) => report.skipped(&record.at, why),
        }
    }

    // A name that is listed twice is a superuser only if both records agree.
    ordinary.sort_unstable();
    superusers.retain(|name| ordinary.binary_search(name).is_err());
    superusers.sort_unstable();
    Ok((accept(candidates, file, report)?, superusers))
}

fn credential(record: &Record, algorithm: Algorithm) -> Result<Credential, String> {
    let hash = record.hash.as_str();
    let salt = record.salt.as_str();
    let parsed = match algorithm {
        Algorithm::Salted(digest, position)
            if hash.is_empty() && ForeignHash::salted_digest(digest, position, &[], &record.password).is_ok() =>
        {
            return Err("the password looks like a hash; name its column password_hash, or omit --algorithm".to_owned());
        }
        _ if hash.is_empty() => return Ok(Credential::Clear(record.password.clone())),
        Algorithm::Plain(position) => {
            let password = match position {
                SaltPosition::Prefix => hash.strip_prefix(salt),
                SaltPosition::Suffix => hash.strip_suffix(salt),
                SaltPosition::None => Some(hash),
            };
            let password = password.ok_or("the salt is not where --salt-position expects it")?;
            return Ok(Credential::Clear(password.to_owned()));
        }
        _ if hash.starts_with("$2") => ForeignHash::parse(hash),
        Algorithm::Bcrypt => return Err("the hash is not a bcrypt hash; check --algorithm".to_owned()),
        Algorithm::Salted(digest, position) => ForeignHash::salted_digest(digest, position, salt.as_bytes(), hash),
        Algorithm::Pbkdf2 { digest, iterations } => ForeignHash::pbkdf2(digest, iterations, salt.as_bytes(), hash),
    };

    parsed.map(Credential::Hash).map_err(|error| error.to_string())
}

fn check_login(records: &[Record], algorithm: Algorithm, (name, password): (&str, &str)) -> Result<(), String> {
    let record =
        records.iter().find(|record| record.name == name).ok_or("the user of --check-user is not in the file")?;
    let verifies = |algorithm| match credential(record, algorithm) {
        Ok(Credential::Hash(hash)) => hash.verify(password.as_bytes()),
        Ok(Credential::Clear(stored)) => stored == password,
        Err(_) => false,
    };

    if verifies(algorithm) {
        return Ok(());
    }

    let fits = |digest: &str, position: &str| {
        digest
            .parse()
            .ok()
            .zip(position.parse().ok())
            .is_some_and(|(one, other)| verifies(Algorithm::Salted(one, other)))
    };

    let advice = ["md5", "sha", "sha256", "sha512"].into_iter().find_map(|digest| {
        let position = ["disable", "prefix", "suffix"].into_iter().find(|position| fits(digest, position))?;
        Some(format!("it matches with --algorithm {digest} --salt-position {position}"))
    });
    let advice = advice.unwrap_or_else(|| "check the password and the authenticator's settings".to_owned());
    Err(format!("the password of {name:?} does not match its hash with these settings; {advice}"))
}

fn is_true(text: &str) -> bool {
    text.eq_ignore_ascii_case("true") || text == "1"
}

fn read_csv(file: &TextFile, report: &mut Report) -> Result<Vec<Record>, String> {
    let no_header =
        || format!("{}: found no header with the columns user_id, password_hash, salt and is_superuser", file.whole());
    let mut table = Table::find(&file.text, NAME_COLUMNS).ok_or_else(no_header)?;
    let [password, hash, salt, superuser] =
        ["password", "passwordhash", "salt", "issuperuser"].map(|key| column(&table, &[key]));
    let name = column(&table, NAME_COLUMNS).filter(|_| password.or(hash).is_some()).ok_or_else(no_header)?;

    // In a table of an external database, a column `password` next to a salt holds the hash.
    let (password, hash) = if hash.is_none() && salt.is_some() { (None, password) } else { (password, hash) };
    table.exact_column = password;
    report_unused_columns(&table, &[Some(name), password, hash, salt, superuser], file, report);

    let record = |(at, cells): (Location, Vec<String>)| {
        let cell = |column: Option<usize>| column.map(|index| cells[index].clone()).unwrap_or_default();
        let is_superuser = is_true(&cell(superuser));
        Record {
            at,
            name: cell(Some(name)),
            password: cell(password),
            hash: cell(hash),
            salt: cell(salt),
            is_superuser,
        }
    };

    Ok(rows(&table, file, report)?.into_iter().map(record).collect())
}

/// Reads an array of objects, or one object per line. Objects are parsed one by one, to know their lines.
fn read_json(file: &TextFile) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    let mut rest = file.text.as_str();
    let mut line = 1;
    loop {
        let start = rest.trim_start_matches(|c: char| c.is_ascii_whitespace() || matches!(c, '[' | ',' | ']'));
        line += rest[..rest.len() - start.len()].matches('\n').count();

        let mut values = serde_json::Deserializer::from_str(start).into_iter::<Value>();
        let at = file.at(line);
        let object = match values.next() {
            None => return Ok(records),
            Some(Ok(object)) if object.get("user_id").is_some() => object,
            Some(Ok(_)) => {
                return Err(format!("{at}: expected an array of objects with user_id, password_hash and salt"));
            }
            // The parser's own message may quote a hash.
            Some(Err(error)) => {
                return Err(format!("{}: invalid JSON", file.at(line + error.line().saturating_sub(1))));
            }
        };

        let field = |name: &str| match &object[name] {
            Value::String(text) => text.clone(),
            Value::Null => String::new(),
            other => other.to_string(),
        };
        let [name, password, hash, salt] = ["user_id", "password", "password_hash", "salt"].map(field);
        records.push(Record { at, name, password, hash, salt, is_superuser: is_true(&field("is_superuser")) });

        let (parsed, behind) = start.split_at(values.byte_offset());
        line += parsed.matches('\n').count();
        rest = behind;
    }
}
