//! Selects namespaces by their names.

use orlop_plugin::manifest::admission::Rule;

/// Limits what a list of patterns adds to a Plugin's status and to its webhooks, where each rule has a copy.
const MAX_COPIES: usize = 2048;

/// Names in which `*` matches any text. The default matches all namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespacePatterns {
    /// Empty means all.
    pub included: Vec<String>,
    /// They take precedence.
    pub exempt: Vec<String>,
}

impl NamespacePatterns {
    #[must_use]
    pub const fn is_everything(&self) -> bool {
        self.included.is_empty() && self.exempt.is_empty()
    }

    #[must_use]
    pub fn matches(&self, namespace: &str) -> bool {
        let is_in = |patterns: &[String]| {
            patterns.iter().any(|pattern| crate::policy::signature::matches(pattern, namespace))
        };
        (self.included.is_empty() || is_in(&self.included)) && !is_in(&self.exempt)
    }

    /// Adds the patterns to the filters of rules, for those who must match requests without the plugin.
    ///
    /// A filter has wildcards only at the ends of a name. The rules may therefore match more namespaces than the
    /// patterns, but never lose one that the patterns match.
    pub fn narrow(&self, rules: &mut [Rule]) {
        let max_patterns = MAX_COPIES / rules.len().max(1);

        let exempt = self.exempt.iter().filter(|pattern| fits_filter(pattern)).take(max_patterns);
        let included = self.included.iter().map(|pattern| match pattern.split_once('*') {
            Some((prefix, _)) if !fits_filter(pattern) => format!("{prefix}*"),
            _ => pattern.clone(),
        });

        for Rule { filter, .. } in rules {
            filter.excluded_namespaces.extend(exempt.clone().cloned());
            if filter.namespaces.is_empty() && self.included.len() <= max_patterns {
                filter.namespaces.extend(included.clone());
            }
        }
    }
}

fn fits_filter(pattern: &str) -> bool {
    let rest = pattern.strip_prefix('*').unwrap_or(pattern);
    !rest.strip_suffix('*').unwrap_or(rest).contains('*')
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 8] = ["a", "ab", "ba", "aba", "a-b", "a-x-b", "b-a-b", "c"];

    fn patterns(included: &[&str], exempt: &[&str]) -> NamespacePatterns {
        let owned = |patterns: &[&str]| patterns.iter().map(|it| (*it).to_owned()).collect();
        NamespacePatterns { included: owned(included), exempt: owned(exempt) }
    }

    fn matched(patterns: &NamespacePatterns) -> Vec<&'static str> {
        NAMES.into_iter().filter(|name| patterns.matches(name)).collect()
    }

    fn filtered(patterns: &NamespacePatterns) -> Vec<&'static str> {
        let mut rules = [Rule::everything()];
        patterns.narrow(&mut rules);
        NAMES.into_iter().filter(|name| rules[0].filter.matches_namespace(name)).collect()
    }

    #[test]
    fn a_wildcard_may_be_anywhere_and_exemptions_take_precedence() {
        assert_eq!(matched(&patterns(&[], &[])), NAMES);
        assert_eq!(matched(&patterns(&["a*a", "c"], &[])), ["aba", "c"]);
        assert_eq!(matched(&patterns(&["a*"], &["a-*-b", "*a"])), ["ab", "a-b"]);
    }

    #[test]
    fn a_filter_is_exact_for_wildcards_at_the_ends() {
        for pattern in ["a", "a*", "*a", "*a*", "*", "**"] {
            for patterns in [patterns(&[pattern], &[]), patterns(&[], &[pattern])] {
                assert_eq!(filtered(&patterns), matched(&patterns), "{patterns:?}");
            }
        }
    }

    #[test]
    fn a_filter_loses_no_namespace_for_other_wildcards() {
        for pattern in ["a*b", "*a*b", "a-*-*", "**a", "a**"] {
            for patterns in [patterns(&[pattern, "c"], &[]), patterns(&[], &[pattern, "c"])] {
                let filtered = filtered(&patterns);
                assert!(matched(&patterns).iter().all(|name| filtered.contains(name)), "{patterns:?}");
            }
        }
    }

    #[test]
    fn a_rule_keeps_its_own_namespaces() {
        let mut rules = [Rule::everything()];
        rules[0].filter.namespaces = vec!["a".to_owned()];

        patterns(&["c"], &[]).narrow(&mut rules);
        assert_eq!(rules[0].filter.namespaces, ["a"]);
    }
}
