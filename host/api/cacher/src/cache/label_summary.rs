//! A Bloom filter of an object's labels, with which a list skips most objects without reading them.

use orlop_apimachinery::selector::Selector;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Two bits for each pair of key and value.
#[derive(Clone, Copy, Debug)]
pub(super) struct LabelSummary(u64);

impl LabelSummary {
    pub(super) fn of(labels: &[(Box<str>, Box<str>)]) -> Self {
        Self(labels.iter().fold(0, |bits, (key, value)| bits | bits_of(key, value)))
    }

    /// Summarizes the labels that every object matching the selector has.
    pub(super) fn required_by(selector: &Selector) -> Self {
        Self(selector.required_labels().fold(0, |bits, (key, value)| bits | bits_of(key, value)))
    }

    /// Returns `false` only if one of the `required` labels is missing.
    pub(super) const fn may_contain(self, required: Self) -> bool {
        self.0 & required.0 == required.0
    }
}

fn bits_of(key: &str, value: &str) -> u64 {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((key, value));
    1 << (hash & 63) | 1 << (hash >> 58)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_labels_always_pass_and_few_others_do() {
        let labels = |app: usize| -> Vec<(Box<str>, Box<str>)> {
            vec![("app".into(), format!("a{app}").into()), ("tier".into(), "web".into())]
        };
        let passing = |selector: &str| -> Vec<usize> {
            let required = LabelSummary::required_by(&Selector::parse(selector).unwrap());
            (0..1000).filter(|app| LabelSummary::of(&labels(*app)).may_contain(required)).collect()
        };
        for selector in ["app=a7", "app in (a7)", "app=a7,tier=web,!other"] {
            let passing = passing(selector);
            assert!(passing.contains(&7) && passing.len() < 100, "{selector}: {passing:?}");
        }
        for selector in ["", "tier=web", "app in (a1,a2)", "app!=a7", "app notin (a7)", "app", "!other"] {
            assert_eq!(passing(selector).len(), 1000, "{selector}");
        }
    }
}
