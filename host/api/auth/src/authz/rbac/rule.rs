//! Policy rules: what they allow, and whether one set of rules covers another.

use crate::authz::Attributes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// `rbac/v1.PolicyRule`
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rule {
    pub verbs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

fn has(list: &[String], value: &str) -> bool {
    list.iter().any(|item| item == "*" || item == value)
}

fn url_matches(pattern: &str, path: &str) -> bool {
    pattern == "*"
        || pattern == path
        || pattern.strip_suffix('*').is_some_and(|prefix| path.starts_with(prefix))
}

impl Rule {
    /// Whether the rule allows the request.
    pub(crate) fn allows(&self, a: &Attributes<'_>) -> bool {
        if !has(&self.verbs, a.verb) {
            return false;
        }
        if a.resource.is_empty() {
            return self.non_resource_urls.iter().any(|url| url_matches(url, a.path));
        }
        has(&self.api_groups, a.group)
            && self.covers_resource(a.resource, a.subresource)
            && (self.resource_names.is_empty() || self.resource_names.iter().any(|n| n == a.name))
    }

    /// `pods`, `pods/log`, `*`, `*/log`
    fn covers_resource(&self, resource: &str, subresource: &str) -> bool {
        self.resources.iter().any(|pattern| {
            // An access review may ask for the resource `pods/log`, without a subresource.
            if pattern == "*" || (subresource.is_empty() && pattern == resource) {
                return true;
            }
            pattern.split_once('/').is_some_and(|(head, tail)| {
                tail == subresource && !tail.is_empty() && (head == "*" || head == resource)
            })
        })
    }

    const fn list(&self, field: Field) -> &Vec<String> {
        match field {
            Field::Groups => &self.api_groups,
            Field::Resources => &self.resources,
            Field::Names => &self.resource_names,
            Field::Urls => &self.non_resource_urls,
            Field::Verbs => &self.verbs,
        }
    }

    /// Whether the rule's `field` covers a value. `None` stands for all resource names.
    fn covers(&self, field: Field, value: Option<&str>) -> bool {
        let Some(value) = value else { return self.resource_names.is_empty() };
        match field {
            Field::Groups | Field::Verbs => has(self.list(field), value),
            Field::Resources => {
                let (resource, subresource) = value.split_once('/').unwrap_or((value, ""));
                self.covers_resource(resource, subresource)
            }
            Field::Names => {
                self.resource_names.is_empty() || self.resource_names.iter().any(|name| name == value)
            }
            Field::Urls => self.non_resource_urls.iter().any(|url| url_matches(url, value)),
        }
    }

    /// The values that the rule grants in a field.
    fn values(&self, field: Field) -> impl Iterator<Item = Option<&str>> {
        let all_names = (field == Field::Names && self.resource_names.is_empty()).then_some(None);
        self.list(field).iter().map(|value| Some(value.as_str())).chain(all_names)
    }
}

/// A list of a rule. A rule grants every combination of one value from each of [`RESOURCE_FIELDS`] or of [`URL_FIELDS`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Groups,
    Resources,
    Names,
    Urls,
    Verbs,
}

const RESOURCE_FIELDS: &[Field] = &[Field::Groups, Field::Resources, Field::Verbs, Field::Names];
const URL_FIELDS: &[Field] = &[Field::Urls, Field::Verbs];

/// The maximum number of string comparisons in one escalation check.
const MAX_COMPARISONS: usize = 50_000_000;
/// Approximate size of the missing permissions that one error lists.
const MAX_LISTED_BYTES: usize = 32 << 10;

/// The permissions that a user lacks.
#[derive(Debug, Default)]
pub struct Missing {
    /// Rules with one value in each field.
    pub parts: BTreeSet<Rule>,
    /// The search stopped at a limit, so more may be missing, even if `parts` is empty.
    pub is_incomplete: bool,
}

/// Searches the combinations of a rule without expanding them, because a few short lists can have millions.
struct Search<'r> {
    comparisons_left: usize,
    bytes_left: usize,
    /// The values chosen so far.
    chosen: Vec<(Field, Option<&'r str>)>,
    parts: BTreeSet<Rule>,
}

impl<'r> Search<'r> {
    /// `None` once a limit is reached, here and below.
    fn covers(&mut self, held: &Rule, field: Field, value: Option<&str>) -> Option<bool> {
        let cost = (1 + held.list(field).len()).saturating_mul(1 + value.map_or(0, str::len) / 256);
        self.comparisons_left = self.comparisons_left.checked_sub(cost)?;
        Some(held.covers(field, value))
    }

    fn covers_all(&mut self, held: &Rule, wanted: &Rule, fields: &[Field]) -> Option<bool> {
        for field in fields.iter().filter(|field| **field != Field::Names || !held.resource_names.is_empty())
        {
            for value in wanted.values(*field) {
                if !self.covers(held, *field, value)? {
                    return Some(false);
                }
            }
        }
        Some(true)
    }

    /// `held` are the rules that cover the values chosen so far; `fields` are still to be chosen from.
    fn descend(&mut self, held: &[&Rule], wanted: &'r Rule, fields: &[Field]) -> Option<()> {
        self.comparisons_left = self.comparisons_left.checked_sub(1)?;
        for rule in held {
            if self.covers_all(rule, wanted, fields)? {
                return Some(());
            }
        }
        let Some((field, rest)) = fields.split_first() else { return self.record() };
        for value in wanted.values(*field) {
            let mut covering = Vec::new();
            for rule in held {
                if self.covers(rule, *field, value)? {
                    covering.push(*rule);
                }
            }
            self.chosen.push((*field, value));
            self.descend(&covering, wanted, rest)?;
            self.chosen.pop();
        }
        Some(())
    }

    fn record(&mut self) -> Option<()> {
        let list = |wanted: Field| {
            let values = self.chosen.iter().filter(|(field, _)| *field == wanted);
            values.filter_map(|(_, value)| value.map(str::to_owned)).collect()
        };
        self.parts.insert(Rule {
            verbs: list(Field::Verbs),
            api_groups: list(Field::Groups),
            resources: list(Field::Resources),
            resource_names: list(Field::Names),
            non_resource_urls: list(Field::Urls),
        });
        let bytes = self.chosen.iter().map(|(_, value)| 4 + value.map_or(0, str::len)).sum();
        self.bytes_left = self.bytes_left.checked_sub(bytes)?;
        Some(())
    }
}

fn search(held: &[Rule], wanted: &[Rule], comparisons_left: usize, bytes_left: usize) -> Missing {
    let held: Vec<&Rule> = held.iter().collect();
    let mut search = Search { comparisons_left, bytes_left, chosen: Vec::new(), parts: BTreeSet::new() };
    let grants = wanted.iter().flat_map(|rule| [(rule, RESOURCE_FIELDS), (rule, URL_FIELDS)]);
    let finished = grants
        .filter(|(rule, fields)| fields.iter().all(|field| rule.values(*field).next().is_some()))
        .try_for_each(|(rule, fields)| search.descend(&held, rule, fields));
    Missing { parts: search.parts, is_incomplete: finished.is_none() }
}

/// Returns the permissions that are in `wanted` but not in `held`, as single-valued rules. Use it only for trusted
/// `wanted` rules.
pub fn missing(held: &[Rule], wanted: &[Rule]) -> Vec<Rule> {
    search(held, wanted, usize::MAX, usize::MAX).parts.into_iter().collect()
}

/// Like [`missing`], with limits for rules that a client has sent.
pub fn missing_within_limits(held: &[Rule], wanted: &[Rule]) -> Missing {
    search(held, wanted, MAX_COMPARISONS, MAX_LISTED_BYTES)
}

/// Merges the parts again, and formats them as upstream does, one for each line.
pub fn describe(parts: &[Rule]) -> String {
    let mut whole: BTreeMap<Rule, Vec<String>> = BTreeMap::new();
    for part in parts {
        let key = Rule { verbs: Vec::new(), ..part.clone() };
        whole.entry(key).or_default().extend(part.verbs.iter().cloned());
    }
    let mut lines: Vec<String> = Vec::new();
    for (rule, verbs) in whole {
        let mut line = String::from("{");
        for (name, list) in [
            ("APIGroups", &rule.api_groups),
            ("Resources", &rule.resources),
            ("ResourceNames", &rule.resource_names),
            ("NonResourceURLs", &rule.non_resource_urls),
            ("Verbs", &verbs),
        ] {
            if list.is_empty() {
                continue;
            }
            let comma = if line.len() > 1 { ", " } else { "" };
            let items: Vec<String> = list.iter().map(|i| format!("{i:?}")).collect();
            let _ = write!(line, "{comma}{name}:[{}]", items.join(" "));
        }
        line.push('}');
        lines.push(line);
    }
    lines.sort();
    lines.join("\n")
}
