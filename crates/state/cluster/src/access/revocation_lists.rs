//! Certificate revocation lists, reduced to their issuers and serial numbers. The proposer verifies the signatures.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::{cmp::Ordering, collections::BTreeMap, fmt, sync::Arc};

/// The length of the longest serial number that RFC 5280 allows.
pub const SERIAL_BYTES: usize = 20;

/// A big-endian number, padded with leading zeros.
pub type Serial = [u8; SERIAL_BYTES];
/// A hash of a CA's name and key. It survives a renewal of the CA's certificate, and differs between namesakes.
pub type IssuerId = [u8; 32];

/// Identifies a certificate, however its signature is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IssuedSerial {
    pub issuer: IssuerId,
    pub serial: Serial,
}

/// Sorted serials in one shared buffer, so that a copy of the state does not copy them.
#[derive(Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct SerialSet(Arc<ByteBuf>);

impl SerialSet {
    #[must_use]
    pub fn new(mut serials: Vec<Serial>) -> Self {
        serials.sort_unstable();
        serials.dedup();
        SerialSet::from_sorted(serials)
    }

    fn from_sorted(serials: Vec<Serial>) -> Self {
        SerialSet(Arc::new(ByteBuf::from(serials.into_flattened())))
    }

    fn sorted(&self) -> &[Serial] {
        self.0.as_chunks::<SERIAL_BYTES>().0
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.sorted().len()
    }

    /// Returns the serials that are in exactly one of the sets.
    #[must_use]
    pub fn symmetric_difference(&self, other: &SerialSet) -> SerialSet {
        let mut result = Vec::<Serial>::new();
        let mut rest = self.sorted();
        for serial in other.sorted() {
            // Successive lists are mostly equal, so the search is rarely needed.
            let found = if rest.first() == Some(serial) { Ok(0) } else { rest.binary_search(serial) };
            let (Ok(index) | Err(index)) = found;
            result.extend_from_slice(&rest[..index]);
            rest = &rest[index + usize::from(found.is_ok())..];

            if found.is_err() {
                result.push(*serial);
            }
        }

        result.extend_from_slice(rest);
        SerialSet::from_sorted(result)
    }

    /// Counts the serials that `other` lacks.
    #[must_use]
    pub fn count_missing_from(&self, other: &SerialSet) -> usize {
        (self.count() + self.symmetric_difference(other).count() - other.count()) / 2
    }
}

impl fmt::Debug for SerialSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} serials", self.count())
    }
}

/// This type is stored, so its fields must not change.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct RevocationList {
    /// Derived from the issuer and the issuing distribution point, so the partitions of one CA coexist.
    pub id: String,
    pub issuer: IssuerId,
    /// In RFC 4514 format.
    pub issuer_name: String,
    /// A hash of the signed content.
    pub tag: u64,
    /// The CRL number in decimal, without leading zeros. A version 1 list has none.
    pub number: Option<String>,
    /// This and `next_update_s` are Unix times in seconds.
    pub this_update_s: u64,
    pub next_update_s: Option<u64>,
    pub serials: SerialSet,
}

impl RevocationList {
    /// Returns true if the list names any certificate of the chain, even if the list is stale.
    #[must_use]
    pub fn revokes(&self, chain: &[IssuedSerial]) -> bool {
        chain.iter().any(|link| link.issuer == self.issuer && self.serials.sorted().binary_search(&link.serial).is_ok())
    }

    #[must_use]
    pub fn is_stale(&self, now_s: u64) -> bool {
        self.next_update_s.is_some_and(|due_s| due_s < now_s)
    }

    /// Returns this list with only the serials in which it differs from `base`. A second call reverses that.
    #[must_use]
    pub fn relative_to(&self, base: &RevocationList) -> RevocationList {
        RevocationList { serials: base.serials.symmetric_difference(&self.serials), ..self.clone() }
    }

    pub(crate) fn is_older_than(&self, other: &RevocationList) -> bool {
        let by_number = match (&self.number, &other.number) {
            (Some(own), Some(theirs)) => (own.len(), own).cmp(&(theirs.len(), theirs)),
            _ => Ordering::Equal,
        };
        let order = by_number.then(self.this_update_s.cmp(&other.this_update_s));

        // A script can issue two unnumbered lists within one second, or reuse a number although RFC 5280 forbids it.
        // Such a list counts as newer only if it keeps every revocation.
        let is_ambiguous = order.is_eq() || (self.number.is_some() && self.number == other.number);
        order.is_lt() || (is_ambiguous && other.serials.count_missing_from(&self.serials) > 0)
    }
}

/// A list as the log stores it. The log is compacted by its number of entries, so whole lists would fill the disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevocationListUpdate {
    pub(crate) list: RevocationList,
    /// The tag of the stored list to which `list` is relative.
    pub(crate) base: Option<u64>,
}

impl RevocationListUpdate {
    #[must_use]
    pub fn new(list: &RevocationList, stored: Option<&RevocationList>) -> Self {
        stored
            .map(|stored| RevocationListUpdate { list: list.relative_to(stored), base: Some(stored.tag) })
            .filter(|update| update.list.serials.count() < list.serials.count())
            .unwrap_or_else(|| RevocationListUpdate { list: list.clone(), base: None })
    }
}

/// The stored lists, by id.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct RevocationLists(pub(crate) BTreeMap<String, RevocationList>);

impl RevocationLists {
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&RevocationList> {
        self.0.get(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &RevocationList> {
        self.0.values()
    }
}
