//! Validates the fields that fleets, alert rules and mutes have in common.

use crate::{InvalidResource, validate_resource_name};
use rollcall_expression::PATTERN_BYTES_MAX;
use rollcall_fleets::Pattern;

const REMARK_CHARS_MAX: usize = 256;

/// Checks a client id or a pattern.
pub(super) fn check_length(field: &str, text: &str) -> Result<(), InvalidResource> {
    if (1..=PATTERN_BYTES_MAX).contains(&text.len()) {
        return Ok(());
    }
    Err(InvalidResource::new(field, format!("must have 1 to {PATTERN_BYTES_MAX} bytes, but has {}", text.len())))
}

pub(super) fn parse_pattern(field: &str, text: &str) -> Result<Pattern, InvalidResource> {
    check_length(field, text)?;
    Pattern::parse(text).map_err(|error| InvalidResource::new(field, error))
}

pub(super) fn check_reference(field: &str, name: &str) -> Result<(), InvalidResource> {
    validate_resource_name(name).map_err(|error| InvalidResource::new(field, error.problem))
}

pub(super) fn check_remark(remark: &str) -> Result<(), InvalidResource> {
    if remark.chars().count() > REMARK_CHARS_MAX {
        return Err(InvalidResource::new("remark", format!("must have at most {REMARK_CHARS_MAX} characters")));
    }
    Ok(())
}
