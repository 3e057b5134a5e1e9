//! Which patterns allow a message to `{first}/p2p/{client id}`. It reaches that client without a subscription or a
//! permission to read, so no pattern may allow it by accident.

/// The topic level that marks a point-to-point message.
const P2P_LEVEL: &str = "/p2p/";

/// Returns the client id in a point-to-point topic: everything after the `p2p` level, including slashes.
#[must_use]
#[inline]
pub fn target_client(topic: &str) -> Option<&str> {
    let (first, rest) = topic.split_at(topic.bytes().position(|byte| byte == b'/')?);
    let client = rest.strip_prefix(P2P_LEVEL)?;
    (!first.is_empty() && !first.starts_with('$') && !client.is_empty()).then_some(client)
}

/// Returns true if the pattern has the literal level `p2p`. Other brokers have no such messages, so only then does a
/// rule that was written for one of them allow any.
#[must_use]
pub fn names_point_to_point(pattern: &str) -> bool {
    pattern.split('/').nth(1) == Some("p2p")
}

/// A wildcard in a policy covers the level `p2p`, unless a variable comes before it: `${Username}/#` is meant for the
/// client's own topics. Nor does a variable cover that level, because a client could name itself `p2p`.
pub(super) fn policy_covers_point_to_point(pattern: &str) -> bool {
    names_point_to_point(pattern) || !pattern.split('/').take(2).any(|level| level.contains("${"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_of_the_form_first_p2p_client_name_a_client() {
        assert_eq!(target_client("a/p2p/client"), Some("client"));
        assert_eq!(target_client("a/p2p/c/with/slashes"), Some("c/with/slashes"));
        for other in ["a/p2p", "a/p2p/", "/p2p/c", "p2p/c", "a/b/p2p/c", "a/P2P/c", "$x/p2p/c", "a"] {
            assert_eq!(target_client(other), None, "{other}");
        }
    }
}
