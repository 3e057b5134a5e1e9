//! Finds the rules whose `FROM` matches a topic. The generation is part of the compiled rules, so a message that sees new
//! rules never uses an old result.

use rollcall_resources::integration::CompiledRule;
use rollcall_topic_cache::{Generation, Key, TopicCache, Versioned};
use smallvec::SmallVec;

/// Positions in the list of rules, whose maximum length bounds the size of a cache entry.
type Positions = SmallVec<u32, 4>;

thread_local! {
    static MATCHES: TopicCache<Generation, Positions> = const { TopicCache::empty() };
}

pub(crate) fn matching_rules<'a>(
    rules: &'a Versioned<Vec<CompiledRule>>,
    topic: &str,
) -> impl Iterator<Item = &'a CompiledRule> + use<'a> {
    let key = Key::new(topic, 0, rules.generation());
    let positions = MATCHES.with(|cache| {
        cache.get(&key).unwrap_or_else(|| {
            let matching = rules.iter().zip(0..).filter(|(rule, _)| rule.statement.matches_topic(topic));
            let positions: Positions = matching.map(|(_, position)| position).collect();
            cache.insert(key, positions.clone());
            positions
        })
    });

    positions.into_iter().map(|position| &rules[position as usize])
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_resources::{ResourceKind as _, RuleKind};
    use serde_json::json;

    #[test]
    fn changed_rules_apply_to_the_next_lookup_of_a_cached_topic() {
        let rule = |filter: &&str| {
            let body = json!({"sql": format!("SELECT * FROM '{filter}'"), "sinks": ["out"]});
            (filter.to_string(), serde_json::from_value(body).unwrap())
        };

        let changes: [(&[&str], &[&str]); 4] =
            [(&["b"], &[]), (&["a/#", "b", "a/+"], &["a/#", "a/+"]), (&["b", "a/1"], &["a/1"]), (&[], &[])];
        for (filters, expected) in changes {
            let rules = RuleKind::compile(filters.iter().map(rule).collect());
            for _ in 0..2 {
                assert_eq!(matching_rules(&rules, "a/1").map(|rule| &*rule.name).collect::<Vec<_>>(), expected);
            }
        }
    }
}
