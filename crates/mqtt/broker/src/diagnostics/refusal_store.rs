//! A bounded store of denials, in which a noisy client or host only evicts its own records.

use rollcall_contracts::{RefusalQuery, RefusalRecord};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
};

const RECORDS_MAX: usize = 10_000;
/// Maximum number of records of one client id from one host.
const RECORDS_PER_CLIENT_MAX: usize = 8;

#[derive(Default)]
pub(super) struct RefusalStore {
    next_number: u64,
    records: BTreeMap<u64, RefusalRecord>,
    hosts: HashMap<String, Host>,
    /// Each host's number of records and its oldest record. The last entry is evicted first.
    eviction_order: BTreeSet<(usize, Reverse<u64>)>,
}

/// The numbers of one host's records.
#[derive(Default)]
struct Host {
    all: BTreeSet<u64>,
    /// Oldest first.
    by_client: HashMap<Option<String>, Vec<u64>>,
}

impl RefusalStore {
    /// Adds a record, or merges it with a similar one of the same client.
    pub(super) fn insert(&mut self, mut record: RefusalRecord) {
        let host = host_of(&record).to_owned();
        let own = self.hosts.get(&host).and_then(|host| host.by_client.get(&record.refusal.client_id));
        let own = own.map_or(&[][..], Vec::as_slice);
        let find = |test: fn(&RefusalRecord, &RefusalRecord) -> bool| {
            own.iter().copied().find(|number| self.records.get(number).is_some_and(|old| test(old, &record)))
        };
        if let Some(similar) = find(is_similar) {
            let before = self.remove(similar).map_or(0, |old| old.refusal.times);
            record.refusal.times = record.refusal.times.saturating_add(before);
        } else if own.len() >= RECORDS_PER_CLIENT_MAX {
            // Many denied topics must not hide the client's other problems.
            self.remove(find(|old, new| old.detail.code == new.detail.code).unwrap_or(own[0]));
        } else if self.records.len() >= RECORDS_MAX
            && let Some(&(_, Reverse(oldest))) = self.eviction_order.last()
        {
            self.remove(oldest);
        }

        let number = self.next_number;
        self.next_number += 1;
        self.update_host(&host, |host| {
            host.all.insert(number);
            host.by_client.entry(record.refusal.client_id.clone()).or_default().push(number);
        });
        self.records.insert(number, record);
    }

    /// Returns the matching records, newest first.
    pub(super) fn find(&self, query: &RefusalQuery) -> Vec<RefusalRecord> {
        self.records.values().rev().filter(|record| matches(record, query)).take(query.limit).cloned().collect()
    }

    fn remove(&mut self, number: u64) -> Option<RefusalRecord> {
        let record = self.records.remove(&number)?;
        self.update_host(host_of(&record), |host| {
            host.all.remove(&number);
            if let Some(own) = host.by_client.get_mut(&record.refusal.client_id) {
                own.retain(|other| *other != number);
                if own.is_empty() {
                    host.by_client.remove(&record.refusal.client_id);
                }
            }
        });

        Some(record)
    }

    fn update_host(&mut self, name: &str, change: impl FnOnce(&mut Host)) {
        let rank = |host: &Host| Some((host.all.len(), Reverse(*host.all.first()?)));
        let (name, mut host) = self.hosts.remove_entry(name).unwrap_or_else(|| (name.to_owned(), Host::default()));
        if let Some(rank) = rank(&host) {
            self.eviction_order.remove(&rank);
        }

        change(&mut host);
        if let Some(rank) = rank(&host) {
            self.eviction_order.insert(rank);
            self.hosts.insert(name, host);
        }
    }
}

pub(super) fn matches(RefusalRecord { refusal, detail }: &RefusalRecord, query: &RefusalQuery) -> bool {
    let texts = [Some(&refusal.address), refusal.client_id.as_ref(), refusal.username.as_ref(), detail.topic.as_ref()];
    query.client_id.as_deref().is_none_or(|id| refusal.client_id.as_deref() == Some(id))
        && texts.into_iter().flatten().any(|text| text.contains(&query.text))
}

fn host_of(record: &RefusalRecord) -> &str {
    let address = &record.refusal.address;
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Ignores digits in the reason, because it may contain a duration or a size that differs on each attempt.
fn is_similar(old: &RefusalRecord, new: &RefusalRecord) -> bool {
    fn words(record: &RefusalRecord) -> impl Iterator<Item = u8> {
        record.refusal.why.bytes().filter(|byte| !byte.is_ascii_digit())
    }
    old.detail == new.detail && old.refusal.username == new.refusal.username && words(old).eq(words(new))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_contracts::{Refusal, RefusalDetail};

    fn denial(address: &str, client_id: &str, code: &str, why: &str) -> RefusalRecord {
        let refusal = Refusal {
            at_ms: 0,
            times: 1,
            address: address.to_owned(),
            client_id: Some(client_id.to_owned()),
            username: None,
            cause: code.to_owned(),
            why: why.to_owned(),
        };

        RefusalRecord { refusal, detail: RefusalDetail { code: code.to_owned(), ..RefusalDetail::default() } }
    }

    fn on_topic(topic: &str) -> RefusalRecord {
        let record = denial("10.0.0.1:1", "a", "publish_denied", "denied");
        RefusalRecord { detail: RefusalDetail { topic: Some(topic.to_owned()), ..record.detail }, ..record }
    }

    fn find(store: &RefusalStore, text: &str, client_id: Option<&str>) -> Vec<(String, u32)> {
        let query = RefusalQuery { text: text.to_owned(), client_id: client_id.map(str::to_owned), limit: usize::MAX };
        store.find(&query).into_iter().map(|record| (record.refusal.why, record.refusal.times)).collect()
    }

    #[test]
    fn repeats_are_merged_however_many_other_clients_come_between() {
        let mut store = RefusalStore::default();
        for round in 9..12 {
            store.insert(denial(&format!("10.0.0.1:{round}"), "a", "x", &format!("expired {round} s ago")));
            (0..500).for_each(|other| store.insert(denial("10.0.0.1:1", &format!("a{other}"), "x", "wrong")));
        }
        assert_eq!(find(&store, "", Some("a")), [("expired 11 s ago".to_owned(), 3)]);
        assert_eq!(find(&store, "a", None).len(), 501);
    }

    #[test]
    fn many_denied_topics_do_not_hide_another_cause() {
        let mut store = RefusalStore::default();
        store.insert(denial("10.0.0.1:1", "a", "packet_too_large", "too large"));
        (0..100).for_each(|number| store.insert(on_topic(&format!("site/{number}"))));
        let found = find(&store, "", Some("a"));
        assert_eq!((found.len(), found[found.len() - 1].0.as_str()), (RECORDS_PER_CLIENT_MAX, "too large"));
        assert_eq!(find(&store, "site/99", None).len(), 1);
    }

    #[test]
    fn a_host_with_random_client_ids_evicts_only_its_own_records() {
        let mut store = RefusalStore::default();
        store.insert(denial("10.0.0.2:1", "quiet", "x", "wrong"));
        (0..2 * RECORDS_MAX).for_each(|id| store.insert(denial("10.0.0.1:1", &id.to_string(), "x", "wrong")));
        assert_eq!(find(&store, "", None).len(), RECORDS_MAX);
        assert_eq!(find(&store, "", Some("quiet")).len(), 1);
    }

    #[test]
    fn among_equal_hosts_the_oldest_record_is_evicted() {
        let mut store = RefusalStore::default();
        (0..=RECORDS_MAX).for_each(|id| store.insert(denial(&format!("h{id}:1"), &id.to_string(), "x", "wrong")));
        assert_eq!((find(&store, "", Some("0")).len(), find(&store, "", Some("1")).len()), (0, 1));
        assert_eq!((store.hosts.len(), store.eviction_order.len()), (RECORDS_MAX, RECORDS_MAX));
    }
}
