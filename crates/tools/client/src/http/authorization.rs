//! Basic authentication (RFC 7617).

use base64::{Engine, engine::general_purpose::STANDARD};

/// Returns the value of the `Authorization` header.
pub fn basic(username: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{username}:{password}")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_basic_auth_header_matches_the_reference_value() {
        assert_eq!(super::basic("user0", "secret0"), "Basic dXNlcjA6c2VjcmV0MA==");
    }
}
