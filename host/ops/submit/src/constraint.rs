//! The value of `--constraint`, such as `ib&(a100|h100)`, and the node labels that it stands for.

use crate::Error;
use crate::context::Queue;
use crate::error::Expected;
use orlop_apimachinery::names;
use std::collections::BTreeMap;
use std::str::FromStr;

const MAX_ALTERNATIVES: usize = 32;
const MAX_BYTES: usize = 4096;
const EXPECTED: Expected = Expected(
    "features or LABEL=VALUE, joined by & or |, with one level of parentheses where both are used, and at most \
     32 alternatives; brackets and counts are not supported",
);

pub(crate) type Labels = BTreeMap<String, String>;

/// A node must have all features of one alternative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Constraint {
    alternatives: Vec<Vec<String>>,
    pub(crate) text: String,
}

impl Default for Constraint {
    fn default() -> Self {
        Self { alternatives: vec![Vec::new()], text: String::new() }
    }
}

impl FromStr for Constraint {
    type Err = Expected;

    fn from_str(text: &str) -> Result<Self, Expected> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let alternatives = (text.len() <= MAX_BYTES).then(|| parse(text)).flatten();
        Ok(Self { alternatives: alternatives.ok_or(EXPECTED)?, text: text.to_owned() })
    }
}

/// Slurm gives `&` and `|` no precedence, so one level may use only one of them.
fn parse(text: &str) -> Option<Vec<Vec<String>>> {
    let mut operators = Vec::new();
    let mut is_in_parentheses = false;
    let is_operator = |c: char| {
        is_in_parentheses = c == '(' || is_in_parentheses && c != ')';
        let is_operator = !is_in_parentheses && matches!(c, '&' | ',' | '|');
        operators.extend(is_operator.then_some(c));
        is_operator
    };
    let operands: Vec<_> = text.split(is_operator).map(parse_operand).collect::<Option<_>>()?;

    if operators.iter().all(|operator| *operator == '|') {
        return Some(operands.concat()).filter(|all| all.len() <= MAX_ALTERNATIVES);
    }
    if operators.contains(&'|') {
        return None;
    }
    operands.iter().try_fold(vec![Vec::new()], |left: Vec<Vec<String>>, right| {
        let both = left.iter().flat_map(|left| right.iter().map(move |right| [&left[..], right].concat()));
        (left.len() * right.len() <= MAX_ALTERNATIVES).then(|| both.collect())
    })
}

fn parse_operand(text: &str) -> Option<Vec<Vec<String>>> {
    let is_plain = |text: &str, special: &[char]| !text.is_empty() && !text.contains(special);
    match text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        Some(inner) if is_plain(inner, &['(', ')']) => parse(inner),
        _ => is_plain(text, &['(', ')', '[', ']', '*']).then(|| vec![vec![text.to_owned()]]),
    }
}

impl Constraint {
    /// Returns the labels of each alternative that a node can meet. All of them include `required`.
    pub(crate) fn resolve(&self, queue: &Queue, required: &Labels) -> Result<Vec<Labels>, Error> {
        let mut possible = Vec::new();
        for features in &self.alternatives {
            let mut labels = required.clone();
            let mut is_possible = true;
            for feature in features {
                for (key, value) in labels_of(feature, queue)? {
                    is_possible &= labels.insert(key, value.clone()).is_none_or(|earlier| earlier == value);
                }
            }
            possible.extend(is_possible.then_some(labels));
        }

        if possible.is_empty() {
            return Err(Error::Conflict("no node can have this GPU type and all these features"));
        }
        Ok(possible)
    }
}

fn labels_of(feature: &str, queue: &Queue) -> Result<Labels, Error> {
    let is_label = |(key, value): &(&str, &str)| {
        names::qualified_name(key).is_empty() && names::label_value(value).is_empty()
    };
    if let Some((key, value)) = feature.split_once('=').filter(is_label) {
        return Ok([(key.to_owned(), value.to_owned())].into());
    }

    queue.features.get(feature).cloned().ok_or_else(|| Error::UnknownName {
        queue: queue.name.clone(),
        kind: "feature",
        name: feature.to_owned(),
        known: queue.features.keys().cloned().collect(),
        field: "features",
    })
}
