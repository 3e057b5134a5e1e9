//! The rule for resource names.

use super::InvalidResource;

pub const RESOURCE_NAME_CHARS_MAX: usize = 64;

/// Accepts letters and digits of any script, `-`, `_` and `.`.
pub fn validate_resource_name(name: &str) -> Result<(), InvalidResource> {
    let length = name.chars().count();
    let problem = if !(1..=RESOURCE_NAME_CHARS_MAX).contains(&length) {
        format!("must have 1 to {RESOURCE_NAME_CHARS_MAX} characters, but has {length}")
    } else if let Some(other) = name.chars().find(|c| !c.is_alphanumeric() && !matches!(c, '-' | '_' | '.')) {
        format!("must not contain {other:?}; use letters, digits, '-', '_' and '.'")
    } else if name.chars().all(|c| c == '.') {
        // HTTP clients and proxies remove such segments from a path.
        "must not consist only of dots".to_owned()
    } else {
        return Ok(());
    };

    Err(InvalidResource::new("name", problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_up_to_64_letters_of_any_script_and_no_separators() {
        for name in ["a", "v1.2_x-y", ".a", "规则", "größe", &"规".repeat(RESOURCE_NAME_CHARS_MAX)] {
            assert_eq!(validate_resource_name(name), Ok(()), "{name}");
        }
        for name in ["", ".", "...", "a/b", "a b", "a\n", "😀", &"a".repeat(RESOURCE_NAME_CHARS_MAX + 1)] {
            assert!(validate_resource_name(name).is_err(), "{name}");
        }
    }
}
