//! Combines the files of one `apply` into a manifest, and finds the file and line of a finding.

use super::{
    passwords,
    read::{self, Origin},
    references::SecretStore,
};
use crate::{
    fields::{PASSWORD, POLICIES, USERS, as_placeholder, is_within},
    secrets::LITERAL_SECRET,
    toml_text::key,
};
use rollcall_api_model::{ChangeFinding, Manifest, ManifestEntry};
use rollcall_text_files::{is_spreadsheet_damage, secret_warning};
use serde_json::Value;
use std::{collections::BTreeMap, rc::Rc};

/// A shorter value would also match the words of a message.
const MASKED_BYTES_MIN: usize = 4;
const DAMAGED_PASSWORD: &str = "the password looks like a number that a spreadsheet rounded, or like a formula or its \
    error; format the column as text and enter it again. If it is correct, give it with from_env or from_file";

#[derive(Default)] // No `Debug`: it holds secrets.
pub struct Input {
    pub manifest: Manifest,
    /// By user name. The manifest only marks the users that have one.
    pub passwords: BTreeMap<String, String>,
    /// The file of each entry, by its section and name. A section itself has no name.
    origins: BTreeMap<(String, Option<String>), (Rc<str>, Origin)>,
}

impl Input {
    /// Adds the entries of a TOML file. Each error starts with the file and line.
    pub fn add_file(&mut self, file: &str, text: &str, store: SecretStore<'_>) -> Result<(), Vec<String>> {
        let read::ParsedFile { sections, entries, mut errors } = read::parse(text, store);
        let file: Rc<str> = file.into();

        if sections.is_empty() && errors.is_empty() {
            errors.push((1, "the file has no section; `rollcall export` writes an example".to_owned()));
        }

        for (line, section) in sections {
            self.origins.entry((section.clone(), None)).or_insert_with(|| {
                self.manifest.sections.push(section);
                (Rc::clone(&file), Origin { line, ..Origin::default() })
            });
        }

        for (mut entry, origin) in entries {
            let line = origin.line;
            let label = label(&entry.section, &entry.name);
            if entry.section == USERS
                && let Err(problem) = self.take_password(&mut entry)
            {
                errors.push((line_of(&origin, PASSWORD), format!("{label}: {PASSWORD}: {problem}")));
            }

            let key = (entry.section.clone(), Some(entry.name.clone()));
            if let Some((other, first)) = self.origins.insert(key, (Rc::clone(&file), origin)) {
                errors.push((line, format!("{label} is also defined at {other}:{}", first.line)));
            }

            self.manifest.entries.push(entry);
        }

        errors.sort();
        let errors: Vec<_> = errors.into_iter().map(|(line, problem)| format!("{file}:{line}: {problem}")).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    fn take_password(&mut self, user: &mut ManifestEntry) -> Result<(), String> {
        match user.fields.remove(PASSWORD) {
            Some(Value::String(password)) if user.references.iter().any(|path| path == PASSWORD) => {
                passwords::check_length(&password)?;
                self.passwords.insert(user.name.clone(), password);
                Ok(())
            }
            Some(value) if !value.is_null() && as_placeholder(&value).is_none() => Err(LITERAL_SECRET.to_owned()),
            _ => Ok(()),
        }
    }

    /// Adds the passwords of a CSV file to the users that were read. Returns the lines of other users.
    pub fn add_passwords(&mut self, text: &str) -> Result<Vec<usize>, String> {
        let mut users = self.manifest.entries.iter().filter(|entry| entry.section == USERS);
        let mut rows = passwords::parse(text, users.any(|user| user.name.trim() != user.name))?;
        for user in self.manifest.entries.iter_mut().filter(|entry| entry.section == USERS) {
            let Some((line, password)) = rows.remove(&user.name) else { continue };
            if is_spreadsheet_damage(password.trim()) {
                return Err(format!("line {line}: {DAMAGED_PASSWORD}"));
            }

            if self.passwords.insert(user.name.clone(), password.clone()).is_some_and(|other| other != password) {
                return Err(format!("line {line}: {} already has another password", label(USERS, &user.name)));
            }
            user.references.push(PASSWORD.to_owned());
        }

        Ok(rows.into_values().map(|(line, _)| line).collect())
    }

    /// Warns about the references whose text has white space at an end, which no diff shows.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for ((section, name), (file, origin)) in &self.origins {
            for (path, problem) in origin.secrets.iter().filter_map(|(path, text)| Some((path, secret_warning(text)?)))
            {
                let label = label(section, name.as_deref().unwrap_or_default());
                warnings.push(format!("{file}:{}: {label}: {path}: the value {problem}", line_of(origin, path)));
            }
        }

        warnings
    }

    /// Formats a finding with its file and line, and without the values of references.
    #[must_use]
    pub fn describe(&self, finding: &ChangeFinding) -> String {
        let ChangeFinding { section, name, field, .. } = finding;
        let location = self.origin_of(finding).map(|(file, origin)| format!("{file}:{}", line_of(origin, field)));
        let mut parts =
            vec![location.unwrap_or_default(), label(section, name), field.clone(), self.masked_message(finding)];
        parts.retain(|part| !part.is_empty());
        parts.join(": ")
    }

    /// Returns the message of a finding without the values of references.
    #[must_use]
    pub fn masked_message(&self, finding: &ChangeFinding) -> String {
        let ChangeFinding { section, field, .. } = finding;
        let mut message = finding.message.clone();

        // A plan never sees a password, and masking a word of its message would reveal one.
        let secrets =
            self.origin_of(finding).filter(|_| section != USERS).into_iter().flat_map(|(_, origin)| &origin.secrets);

        // A finding about a policy can quote any of its fields.
        let mut secrets: Vec<_> = secrets.filter(|(path, _)| section == POLICIES || is_within(path, field)).collect();

        // One item of a list may contain another.
        secrets.sort_by_key(|(_, secret)| std::cmp::Reverse(secret.len()));
        for (path, secret) in secrets.into_iter().filter(|(_, secret)| secret.len() >= MASKED_BYTES_MIN) {
            let mask = if path.ends_with(']') { format!("(secret: {path})") } else { "(secret)".to_owned() };
            message = message.replace(&format!("{secret:?}"), secret).replace(secret, &mask);
        }

        message
    }

    fn origin_of(&self, ChangeFinding { section, name, .. }: &ChangeFinding) -> Option<&(Rc<str>, Origin)> {
        [Some(name.clone()), None].into_iter().find_map(|name| self.origins.get(&(section.clone(), name)))
    }
}

fn label(section: &str, name: &str) -> String {
    if name.is_empty() { key(section) } else { format!("{}.{}", key(section), key(name)) }
}

/// Returns the line of a field, or of the nearest value around it.
fn line_of(origin: &Origin, field: &str) -> usize {
    let around = origin.fields.iter().filter(|(path, _)| is_within(field, path));
    around.max_by_key(|(path, _)| path.len()).map_or(origin.line, |(_, line)| *line)
}
