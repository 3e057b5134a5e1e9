//! Computes the tags of users, policies, block rules, tokens and certificates.

use crate::{ApiToken, Authority, BlockRule, DeviceCertificate, Policy, User};
use xxhash_rust::xxh3::Xxh3;

/// Computes an object's tag: a 64-bit hash with which a precondition identifies one version of the object, like an
/// ETag. Fields are hashed one by one, because the result must be equal on all members and in all releases.
struct TagHasher(Xxh3);

impl TagHasher {
    fn new(kind: &str) -> Self {
        TagHasher(Xxh3::new()).text(kind)
    }

    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.update(&(bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
        self
    }

    fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    fn texts<'t>(self, texts: impl IntoIterator<Item = &'t str>) -> Self {
        texts.into_iter().fold(self.text("["), TagHasher::text).text("]")
    }

    fn optional(self, text: Option<&str>) -> Self {
        self.texts(text)
    }

    fn finish(self) -> u64 {
        self.0.digest()
    }
}

impl User {
    #[must_use]
    pub fn tag(&self) -> u64 {
        TagHasher::new("user").text(&self.username).text(&self.password_hash).text(self.role.name()).finish()
    }
}

impl Policy {
    /// Returns the policy's version hash. It does not cover the policy's position in the list.
    #[must_use]
    pub fn tag(&self) -> u64 {
        let actions: Vec<u8> = self.actions.iter().map(|action| *action as u8).collect();
        TagHasher::new("policy")
            .text(&self.name)
            .bytes(&[self.effect as u8, u8::from(self.retain)])
            .bytes(&actions)
            .texts(self.resources.iter().map(String::as_str))
            .optional(self.client_id.as_deref())
            .optional(self.username.as_deref())
            .optional(self.ip.as_deref())
            .bytes(&self.qos)
            .finish()
    }
}

pub(crate) fn of_password_hash(hash: &str) -> u64 {
    TagHasher::new("password").text(hash).finish()
}

pub(crate) fn of_overlap(ends_at: rollcall_types::WallTime) -> u64 {
    TagHasher::new("overlap").bytes(&ends_at.unix_ms().to_le_bytes()).finish()
}

pub(crate) fn of_policy_list(policies: &[Policy]) -> u64 {
    policies
        .iter()
        .fold(TagHasher::new("policies"), |hasher, policy| hasher.bytes(&policy.tag().to_le_bytes()))
        .finish()
}

impl BlockRule {
    #[must_use]
    pub fn tag(&self) -> u64 {
        TagHasher::new("block_rule")
            .text(&self.name)
            .text(self.kind.name())
            .text(&self.include)
            .texts(self.excludes.iter().map(String::as_str))
            .bytes(&self.expires_at.map_or([0; 8], |at| at.unix_ms().to_le_bytes()))
            .text(&self.remark)
            .finish()
    }
}

impl ApiToken {
    #[must_use]
    pub fn tag(&self) -> u64 {
        TagHasher::new("token").text(&self.id).finish()
    }
}

impl Authority {
    #[must_use]
    pub fn tag(&self) -> u64 {
        TagHasher::new("authority").bytes(&self.der).bytes(&[u8::from(self.active)]).finish()
    }
}

impl DeviceCertificate {
    /// Returns the certificate's version hash. It does not cover the certificate's contents, because the id is already
    /// a hash of them.
    #[must_use]
    pub fn tag(&self) -> u64 {
        let certificate =
            TagHasher::new("certificate").text(&self.serial).text(&self.authority).text(self.state.name());
        certificate.optional(self.client_id.as_deref()).finish()
    }
}
