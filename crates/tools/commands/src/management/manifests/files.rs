//! Reads the files of an `apply`, and the secrets that they refer to.

use super::{arguments::ApplyArguments, diff, durations};
use rollcall_manifest::{Input, SecretSource};
use rollcall_terminal::failure::Failure;
use rollcall_text_files::{decode_text, read_secret_file};
use std::{
    env::{self, VarError},
    fs::File,
    io::{self, Read},
    path::Path,
};

const FILE_BYTES_MAX: u64 = 32 << 20;

/// Returns the input and the warnings about it.
pub(super) fn read(arguments: &ApplyArguments) -> Result<(Input, Vec<String>), Failure> {
    let mut input = Input::default();
    let mut errors = Vec::new();
    let mut warnings = Vec::new();

    for path in &arguments.files {
        let text = read_text(path)?;
        let folder = path.parent().unwrap_or(Path::new(""));
        let added = input.add_file(&path.display().to_string(), &text, &|source| read_secret(folder, source));
        errors.extend(added.err().unwrap_or_default());
    }

    errors.extend(durations::convert(&mut input));
    warnings.extend(input.warnings());

    if let Some(path) = &arguments.passwords {
        match input.add_passwords(&read_text(path)?) {
            Ok(unused) => warnings.extend(unused.iter().min().map(|line| {
                format!(
                    "{}:{line}: ignored rows, whose users are not in the manifest: {}",
                    path.display(),
                    unused.len()
                )
            })),
            Err(problem) => errors.push(format!("{}: {problem}", path.display())),
        }
    }

    if errors.is_empty() { Ok((input, warnings)) } else { Err(diff::rejection(&errors)) }
}

fn read_text(path: &Path) -> Result<String, Failure> {
    let unreadable = |error: io::Error| Failure::io(format!("cannot read {}", path.display()), &error);
    let source: Box<dyn Read> =
        if path.as_os_str() == "-" { Box::new(io::stdin()) } else { Box::new(File::open(path).map_err(unreadable)?) };
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64 > FILE_BYTES_MAX {
        return Err(Failure::new(format!("{} is larger than {} MiB", path.display(), FILE_BYTES_MAX >> 20)));
    }

    let text = decode_text(&bytes).map_err(|error| Failure::new(format!("{}: {error}", path.display())))?;
    Ok(text.into_owned())
}

/// A relative path starts at the manifest's folder.
fn read_secret(folder: &Path, source: SecretSource<'_>) -> Result<Option<String>, String> {
    match source {
        SecretSource::Variable(name) => match env::var(name) {
            Err(VarError::NotUnicode(_)) => Err("it is not UTF-8".to_owned()),
            value => Ok(value.ok()),
        },
        SecretSource::File(name) if matches!(folder.join(name).try_exists(), Ok(false)) => Ok(None),
        SecretSource::File(name) => read_secret_file(&folder.join(name)).map(Some),
    }
}
