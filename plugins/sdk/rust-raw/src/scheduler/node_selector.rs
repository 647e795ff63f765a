//! Node selector terms. The requirements of a term are ANDed, and terms are ORed.
//!
//! Evaluates the requirements of `orlop_apimachinery::selector` over a [`Mirror`].
//!
//! Source: `k8s.io/component-helpers/scheduling/corev1/nodeaffinity`. An invalid term (an unknown operator, or `Gt`
//! without exactly one integer) matches no node.

mod postings;

pub use postings::Postings;

use super::{Mirror, Node, column, dictionary, pack};
use orlop_apimachinery::selector::{NodeRequirement, NodeSelectorTerm, Operator};
use serde_json::Value;

/// Whether the requirement has a key, and as many values as its operator takes.
fn is_valid(requirement: &NodeRequirement) -> bool {
    let values = &requirement.values[..];
    !requirement.key.is_empty()
        && match requirement.operator {
            Operator::In | Operator::NotIn | Operator::Equals | Operator::NotEquals => !values.is_empty(),
            Operator::Exists | Operator::DoesNotExist => values.is_empty(),
            Operator::GreaterThan | Operator::LessThan => matches!(values, [v] if v.parse::<i64>().is_ok()),
        }
}

/// Clears the bits of slots that do not satisfy a label requirement.
///
/// Visits only the nodes whose result differs from that of a node without the label.
fn narrow_by_label(requirement: &NodeRequirement, mirror: &Mirror, postings: &Postings, mask: &mut [u64]) {
    let matches_absent = requirement.matches(None);
    let mut exceptions = vec![0_u64; mask.len()];
    for (label, value) in postings.with_key(&requirement.key, mirror.entries(dictionary::LABELS)) {
        if requirement.matches(Some(value)) != matches_absent {
            postings.collect(label, &mut exceptions);
        }
    }
    for (word, exceptions) in mask.iter_mut().zip(&exceptions) {
        *word &= if matches_absent { !exceptions } else { *exceptions };
    }
}

fn matches_name(field: &NodeRequirement, mirror: &Mirror, slot: usize) -> bool {
    let name = mirror.u32(column::NAME).get(slot).copied().unwrap_or(u32::MAX);
    field.matches(Some(mirror.entry(dictionary::NAMES, name)))
}

/// One `NodeSelectorTerm`. Needs the columns `node.labels` and `node.name`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Term {
    expressions: Vec<NodeRequirement>,
    fields: Vec<NodeRequirement>,
}

impl Term {
    /// Parses a `NodeSelectorTerm`. Returns `None` if it is empty or invalid; such a term matches nothing.
    #[must_use]
    pub fn read(value: &Value) -> Option<Self> {
        let NodeSelectorTerm { expressions, fields } = NodeSelectorTerm::from_value(value).ok()?;
        let fields_ok = fields.iter().all(|f| {
            &*f.key == "metadata.name"
                && f.values.len() == 1
                && matches!(f.operator, Operator::In | Operator::NotIn)
        });
        let is_empty = expressions.is_empty() && fields.is_empty();
        (fields_ok && !is_empty && expressions.iter().all(is_valid)).then_some(Self { expressions, fields })
    }

    /// Converts a pod's `nodeSelector` to a term. Returns `None` if the pod has none.
    #[must_use]
    pub fn of_selector(selector: Option<&Value>) -> Option<Self> {
        let map = selector?.as_object().filter(|m| !m.is_empty())?;
        let expressions = map.iter().map(|(key, value)| NodeRequirement {
            key: key.as_str().into(),
            operator: Operator::In,
            values: vec![value.as_str().unwrap_or("").into()],
        });
        Some(Self { expressions: expressions.collect(), fields: Vec::new() })
    }

    /// Clears the bits of slots that the term does not match.
    pub fn narrow(&self, mirror: &Mirror, postings: &Postings, mask: &mut [u64]) {
        for requirement in &self.expressions {
            narrow_by_label(requirement, mirror, postings, mask);
        }
        for field in &self.fields {
            let named = pack(mirror.slots(), |slot| matches_name(field, mirror, slot));
            mask.iter_mut().zip(named).for_each(|(word, named)| *word &= named);
        }
    }

    /// Whether the term matches one slot.
    #[must_use]
    pub fn matches(&self, mirror: &Mirror, slot: usize) -> bool {
        self.expressions.iter().all(|r| r.matches(Node::new(mirror, slot).label(&r.key)))
            && self.fields.iter().all(|f| matches_name(f, mirror, slot))
    }

    /// Returns the node names that the term requires, if it restricts the name.
    #[must_use]
    pub fn names(&self) -> Option<Vec<&str>> {
        let mut named: Option<Vec<&str>> = None;
        for field in self.fields.iter().filter(|f| f.operator == Operator::In) {
            let values = field.values.iter().map(|value| &**value);
            named = Some(match named {
                None => values.collect(),
                Some(before) => values.filter(|v| before.contains(v)).collect(),
            });
        }
        named
    }
}

/// A pod's node requirements: its `nodeSelector` and the required terms of its node affinity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequiredNodeAffinity {
    /// The term for `spec.nodeSelector`, if the pod has one.
    pub selector: Option<Term>,
    /// The required terms, which are ORed. `None` matches every node, and an empty list matches none.
    pub terms: Option<Vec<Term>>,
}

impl RequiredNodeAffinity {
    /// Reads `spec.nodeSelector` and `spec.affinity.nodeAffinity` of a pod.
    #[must_use]
    pub fn read(pod: &Value) -> Self {
        Self {
            selector: Term::of_selector(pod.pointer("/spec/nodeSelector")),
            terms: Self::terms_of(pod.pointer("/spec/affinity/nodeAffinity")),
        }
    }

    /// Reads the required terms of a `NodeAffinity`.
    #[must_use]
    pub fn terms_of(affinity: Option<&Value>) -> Option<Vec<Term>> {
        let required =
            affinity?.get("requiredDuringSchedulingIgnoredDuringExecution").filter(|r| !r.is_null())?;
        let terms = required.get("nodeSelectorTerms").and_then(Value::as_array).into_iter().flatten();
        Some(terms.filter_map(Term::read).collect())
    }

    /// Whether every node matches.
    #[must_use]
    pub const fn is_everything(&self) -> bool {
        self.selector.is_none() && self.terms.is_none()
    }

    /// Whether the node in a slot matches.
    #[must_use]
    pub fn matches(&self, mirror: &Mirror, slot: usize) -> bool {
        self.selector.as_ref().is_none_or(|term| term.matches(mirror, slot))
            && self.terms.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(mirror, slot)))
    }
}
