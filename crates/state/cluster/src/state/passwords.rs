//! Reads the valid passwords of a user.

use crate::{ClusterState, PasswordVerifier, PreviousPassword, User, UserPasswords, VerifierKeyId};
use rollcall_types::ClusterTime;

impl ClusterState {
    /// The previous password may be past its deadline. See [`UserPasswords::valid_at`].
    #[must_use]
    pub fn passwords(&self, username: &str) -> Option<UserPasswords> {
        let user = self.users.get(username)?.clone();

        // The history already belongs to the backup's users.
        if self.is_restoring() {
            return Some(UserPasswords { user, number: 0, previous: None });
        }

        let number = self.password_history.numbers.get(username).copied().unwrap_or(0);
        let previous = self.password_history.previous.get(username);
        let previous = previous.map(|previous| (previous.clone(), self.overlap_deadline(previous)));

        Some(UserPasswords { user, number, previous })
    }

    /// Returns the verifier of the current or previous password that has this user's hash.
    #[must_use]
    pub fn verifier_of(&self, key: &VerifierKeyId, user: &User) -> Option<PasswordVerifier> {
        if self.users.get(&user.username) == Some(user) {
            return self.verifiers.get(key, &user.username);
        }

        let previous = self.password_history.previous.get(&user.username)?;
        let is_match = previous.password_hash.0 == user.password_hash && self.verifiers.key_id() == Some(*key);

        previous.verifier.filter(|_| is_match)
    }

    /// Returns the first deadline of an overlap that is later than `after`.
    #[must_use]
    pub fn next_overlap_deadline(&self, after: ClusterTime) -> Option<ClusterTime> {
        let deadlines = self.password_history.previous.values().map(|previous| self.overlap_deadline(previous));

        deadlines.filter(|deadline| *deadline > after).min()
    }

    fn overlap_deadline(&self, previous: &PreviousPassword) -> ClusterTime {
        self.written_offsets.deadline(previous.end(), &self.real_time)
    }
}
