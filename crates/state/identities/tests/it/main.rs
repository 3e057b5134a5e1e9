//! Tests of the identity state machine.

#![allow(clippy::unwrap_used)]

use rollcall_identities::{
    DeviceKey, IdentityChange, IdentityCommand, IdentityOutcome as Outcome, IdentityPageQuery, IdentityState,
    IdentityUpdate, InvalidIdentity, KeyUpdate, Precondition, validate_properties,
};
use rollcall_types::ClientId;

fn id(text: &str) -> ClientId {
    ClientId::new(text).unwrap()
}

fn update(key: u8) -> IdentityUpdate {
    let key = KeyUpdate::Initial([key; 32].into());
    let primary_key = key.clone();
    let secondary_key = key;
    IdentityUpdate { only_if: Precondition::None, enabled: None, primary_key, secondary_key, properties: None }
}

fn put(update: IdentityUpdate) -> IdentityChange {
    IdentityChange::Put(update)
}

/// Returns the outcome, and whether the client must be disconnected.
fn apply(state: &mut IdentityState, client: &str, change: IdentityChange, bytes_max: u64) -> (Outcome, bool) {
    let applied = state.apply(7, IdentityCommand { bytes_max, changes: vec![(id(client), change)] });
    (applied.outcomes[0], applied.revoked == [id(client)])
}

#[test]
fn an_update_keeps_what_it_omits_and_only_disabling_or_deleting_disconnects() {
    let state = &mut IdentityState::default();
    let properties = Some([("fleet".to_owned(), "a".to_owned())].into());
    let disable = || put(IdentityUpdate { enabled: Some(false), ..update(4) });
    for (change, expected) in [
        (put(IdentityUpdate { only_if: Precondition::Present, ..update(1) }), (Outcome::NotFound, false)),
        (put(IdentityUpdate { properties, ..update(1) }), (Outcome::Created, false)),
        (put(IdentityUpdate { only_if: Precondition::Absent, ..update(2) }), (Outcome::AlreadyExists, false)),
        (put(update(2)), (Outcome::Unchanged, false)),
        (put(IdentityUpdate { secondary_key: KeyUpdate::Set([3; 32].into()), ..update(2) }), (Outcome::Updated, false)),
        (disable(), (Outcome::Updated, true)),
        (disable(), (Outcome::Unchanged, false)),
        (put(IdentityUpdate { enabled: Some(true), ..update(5) }), (Outcome::Updated, false)),
    ] {
        assert_eq!(apply(state, "car", change, u64::MAX), expected);
    }

    let stored = state.get(&id("car")).unwrap();
    assert_eq!((stored.primary_key.reveal().unwrap()[0], stored.secondary_key.reveal().unwrap()[0]), (1, 3));
    assert_eq!((stored.properties.len(), stored.created_at_ms), (1, 7));
    assert_eq!(apply(state, "car", IdentityChange::Delete, 0), (Outcome::Deleted, true));
    assert_eq!(apply(state, "car", IdentityChange::Delete, 0), (Outcome::NotFound, false));
    assert_eq!(*state, IdentityState::default());
}

#[test]
fn a_full_partition_rejects_growth_but_still_disables_and_restores() {
    let state = &mut IdentityState::default();
    assert_eq!(apply(state, "a", put(update(1)), 100).0, Outcome::Created);
    assert_eq!(apply(state, "b", put(update(1)), 100).0, Outcome::Full);
    assert_eq!(apply(state, "a", put(IdentityUpdate { enabled: Some(false), ..update(1) }), 1).0, Outcome::Updated);

    let mut restored = IdentityState::default();
    for _ in 0..2 {
        restored.apply(9, IdentityCommand { bytes_max: 1, changes: state.clone().into_restored().collect() });
    }
    assert_eq!(restored, *state);
}

#[test]
fn a_search_continues_after_a_step_without_a_match() {
    let state = &mut IdentityState::default();
    for number in 0..20_001 {
        apply(state, &format!("Car-{number:05}"), put(update(1)), u64::MAX);
    }

    let search = |after: &str| {
        let query = IdentityPageQuery { after: after.into(), limit: 9, ..IdentityPageQuery::default() };
        let (page, last) = state.search(&query, &rollcall_identities::SearchText::new("R-2"));
        (page.identities.len(), last.map(|id| id.as_str().to_owned()))
    };

    assert_eq!(search(""), (0, Some("Car-19999".into())));
    assert_eq!(search("Car-19999"), (1, None));
}

#[test]
fn pages_follow_the_order_of_the_client_ids() {
    let state = &mut IdentityState::default();
    for client in ["b2", "a", "b", "c", "b1"] {
        apply(state, client, put(update(1)), u64::MAX);
    }

    let page = |prefix: &str, after: &str, skip, limit| {
        let page = state.page(&IdentityPageQuery { prefix: prefix.into(), after: after.into(), skip, limit });
        assert_eq!(page.total, 5);
        (page.identities.iter().map(|(client, _)| client.as_str()).collect::<Vec<_>>().join(" "), page.has_more)
    };

    assert_eq!(page("", "", 0, 2), ("a b".into(), true));
    assert_eq!(page("b", "", 0, 3), ("b b1 b2".into(), false));
    assert_eq!(page("b", "b", 0, 9), ("b1 b2".into(), false));
    assert_eq!(page("", "", 4, 9), ("c".into(), false));
    assert_eq!(page("b", "z", 0, 9), (String::new(), false));
}

#[test]
fn keys_and_properties_have_limits() {
    assert_eq!(DeviceKey::new(&[0; 15]), Err(InvalidIdentity::KeyLength { bytes: 15 }));
    assert_eq!(format!("{:?}", DeviceKey::new(&[0; 128]).unwrap()), "DeviceKey(…)");

    let check = |name: &str, value: &str, count| validate_properties(&vec![(name.into(), value.into()); count]);
    assert_eq!(check("région", "", 10), Ok(()));
    assert_eq!(check("a", "", 11), Err(InvalidIdentity::TooManyProperties));
    assert_eq!(check("", "v", 1), Err(InvalidIdentity::PropertyLength));

    for text in ["\0id", "a\n", "\u{ffff}"] {
        assert_eq!(check(text, "v", 1), Err(InvalidIdentity::PropertyCharacter));
    }
}

/// Each character is the name of a property.
fn with_properties(names: &str, value: &str) -> IdentityUpdate {
    let properties = Some(names.chars().map(|name| (name.to_string(), value.to_owned())).collect());
    IdentityUpdate { properties, ..update(1) }
}

#[test]
fn a_merge_keeps_other_properties_in_their_order_and_respects_the_limit() {
    let state = &mut IdentityState::default();
    for (names, value, outcome, expected) in [
        ("ab", "1", Outcome::Created, "a1b1"),
        ("cb", "2", Outcome::Updated, "a1b2c2"),
        ("cb", "2", Outcome::Unchanged, "a1b2c2"),
        ("cdefghijk", "3", Outcome::TooManyProperties, "a1b2c2"),
    ] {
        assert_eq!(apply(state, "a", IdentityChange::Merge(with_properties(names, value)), u64::MAX).0, outcome);
        let properties = state.get(&id("a")).unwrap().properties.iter();
        assert_eq!(properties.flat_map(|(name, value)| [name.as_str(), value]).collect::<String>(), expected);
    }
}

#[test]
fn a_retry_has_the_same_outcomes_however_much_of_the_first_attempt_was_applied() {
    let changes = ["new", "changed", "same"].map(|name| (id(name), put(with_properties("a", name))));
    for applied in 0..=changes.len() {
        let state = &mut IdentityState::default();
        for name in ["changed", "same"] {
            apply(state, name, put(with_properties("a", "same")), u64::MAX);
        }

        let previewed = state.preview(changes.to_vec());
        state.apply(7, IdentityCommand { bytes_max: u64::MAX, changes: changes[..applied].to_vec() });

        let retry = state.apply(8, IdentityCommand { bytes_max: u64::MAX, changes: changes.to_vec() }).outcomes;
        let outcomes =
            Vec::from_iter(retry.into_iter().zip(previewed).map(|(retry, before)| retry.after_retry(before)));
        assert_eq!(outcomes, [Outcome::Created, Outcome::Updated, Outcome::Unchanged]);
    }
}

#[test]
fn a_user_name_stays_until_a_change_sets_or_removes_it() {
    let state = &mut IdentityState::default();
    let set = |username: Option<&str>| IdentityChange::PutWithUsername {
        update: update(1),
        merge: true,
        username: username.map(str::to_owned),
    };

    for (change, outcome, username) in [
        (set(Some("ada")), Outcome::Created, Some("ada")),
        (set(Some("ada")), Outcome::Unchanged, Some("ada")),
        (put(with_properties("site", "oslo")), Outcome::Updated, Some("ada")),
        (set(None), Outcome::Updated, None),
    ] {
        assert_eq!(apply(state, "a", change, u64::MAX), (outcome, false));
        assert_eq!(state.get(&id("a")).unwrap().username.as_deref(), username);
    }
}

#[test]
fn a_tagged_change_applies_only_to_the_version_that_was_read() {
    let mut state = IdentityState::default();
    let disable = |tag| IdentityUpdate { only_if: Precondition::Tagged(tag), enabled: Some(false), ..update(1) };
    let apply = |state: &mut IdentityState, update| {
        let changes = vec![(id("a"), IdentityChange::Put(update))];
        state.apply(7, IdentityCommand { bytes_max: u64::MAX, changes }).outcomes[0]
    };
    assert_eq!(apply(&mut state, disable(0)), Outcome::NotFound);

    apply(&mut state, update(1));
    let tag = state.get(&id("a")).unwrap().tag();

    assert_eq!(apply(&mut state, disable(tag)), Outcome::Updated);
    assert_eq!(apply(&mut state, disable(tag)), Outcome::AlreadyExists);
}
