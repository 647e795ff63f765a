//! RBAC rules as a set of single permissions, which can be merged and reviewed.

use orlop_plugin::manifest::Permission;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Limits the access reviews that a plugin causes.
pub(super) const MAX_ACTIONS: usize = 2000;

/// One verb on one resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Action {
    pub(super) group: String,
    /// Such as `pods` or `pods/status`.
    pub(super) resource: String,
    /// `None` for all objects.
    pub(super) name: Option<String>,
    pub(super) verb: String,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)?;
        if !self.group.is_empty() {
            write!(f, " of API group {:?}", self.group)?;
        }
        self.name.as_ref().map_or(Ok(()), |name| write!(f, " named {name:?}"))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Rules(pub(super) BTreeSet<Action>);

impl Rules {
    pub(super) fn add(&mut self, verbs: &[&str], group: &str, resource: &str, name: Option<&str>) {
        self.0.extend(verbs.iter().map(|verb| Action {
            group: group.to_owned(),
            resource: resource.to_owned(),
            name: name.map(str::to_owned),
            verb: (*verb).to_owned(),
        }));
    }

    /// Adds the `rules` of a role. It stops once there are more than [`MAX_ACTIONS`].
    pub(super) fn add_rules(&mut self, rules: &[Permission]) {
        for rule in rules {
            let verbs = Vec::from_iter(distinct(&rule.verbs));
            let resources = distinct(&rule.resources);
            let mut names: Vec<_> = distinct(&rule.resource_names).into_iter().map(Some).collect();
            if names.is_empty() {
                names.push(None);
            }

            for group in distinct(&rule.api_groups) {
                for resource in &resources {
                    for name in &names {
                        if self.0.len() > MAX_ACTIONS {
                            return;
                        }
                        self.add(&verbs, group, resource, *name);
                    }
                }
            }
        }
    }

    /// Returns the `rules` of a role.
    pub(super) fn to_value(&self) -> Value {
        let mut verbs = BTreeMap::<_, Vec<_>>::new();
        for Action { group, resource, name, verb } in &self.0 {
            verbs.entry((group, resource, name)).or_default().push(verb);
        }

        let rules = verbs.into_iter().map(|((group, resource, name), verbs)| {
            match name {
                Some(name) => json!({ "apiGroups": [group], "resources": [resource], "verbs": verbs, "resourceNames": [name] }),
                None => json!({ "apiGroups": [group], "resources": [resource], "verbs": verbs }),
            }
        });
        rules.collect()
    }
}

fn distinct(values: &[String]) -> BTreeSet<&str> {
    values.iter().map(String::as_str).collect()
}
