//! Recognizes the client ids that `rollcall pub` and `rollcall sub` generate. They are not devices.

const PREFIX: &str = "rollcall";
const HEX_DIGITS: usize = 12;

/// Replicas decide fleet membership with this function, so its result for an id must never change.
#[must_use]
pub fn is_tool_client_id(client_id: &str) -> bool {
    client_id.strip_prefix(PREFIX).is_some_and(|digits| {
        digits.len() == HEX_DIGITS && digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_ids_are_tool_ids() {
        assert!(is_tool_client_id("rollcall00c0ffee1234"));
        for device in
            ["rollcall", "rollcall-sensor-0001", "rollcall00C0FFEE1234", "rollcall00c0ffee12345", "00c0ffee1234"]
        {
            assert!(!is_tool_client_id(device), "{device}");
        }
    }
}
