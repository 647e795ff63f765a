//! The fields that an admission rule leaves out of the objects that its plugin receives.

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

/// The maximum number of steps in a path.
const MAX_DEPTH: usize = 32;

/// Paths such as `spec.containers[].env`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Omissions {
    paths: Vec<String>,
    pub(super) root: Node,
}

/// What is omitted at and below one path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Node {
    is_omitted: bool,
    fields: Vec<(String, Node)>,
}

pub(super) static NOTHING: Node = Node { is_omitted: false, fields: Vec::new() };

impl Omissions {
    /// The paths as the manifest has them.
    #[must_use]
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }
}

impl TryFrom<Vec<String>> for Omissions {
    type Error = String;

    fn try_from(paths: Vec<String>) -> Result<Self, String> {
        super::check_texts("omit", &paths).map_err(|error| error.to_string())?;
        let mut root = Node::default();
        for path in &paths {
            let steps: Vec<&str> = path.split('.').map(|step| step.trim_end_matches("[]")).collect();
            if steps.len() > MAX_DEPTH
                || path.ends_with(']')
                || steps.iter().any(|s| s.is_empty() || s.contains('['))
            {
                return Err(format!(
                    "omit: {path:?} must be a path of at most {MAX_DEPTH} fields, such as spec.containers[].env"
                ));
            }
            root.insert(&steps);
        }
        Ok(Self { paths, root })
    }
}

impl From<Omissions> for Vec<String> {
    fn from(omissions: Omissions) -> Self {
        omissions.paths
    }
}

impl Node {
    fn insert(&mut self, steps: &[&str]) {
        let Some((first, rest)) = steps.split_first() else {
            self.is_omitted = true;
            return;
        };
        if let Some((_, below)) = self.fields.iter_mut().find(|(name, _)| name == first) {
            return below.insert(rest);
        }
        let mut below = Self::default();
        below.insert(rest);
        self.fields.push(((*first).to_owned(), below));
    }

    /// Returns the omissions below a field, or `None` if the field itself is omitted.
    pub(super) fn below(&self, field: &str) -> Option<&Self> {
        let node = self.fields.iter().find(|(name, _)| name == field).map_or(&NOTHING, |(_, node)| node);
        (!node.is_omitted).then_some(node)
    }
}

/// Serializes a value without its omitted fields. Arrays keep all their items, so a patch can refer to them by index.
pub(super) struct Without<'v>(pub(super) &'v Value, pub(super) &'v Node);

impl Serialize for Without<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(value, omitted) = *self;
        match value {
            Value::Object(fields) if !omitted.fields.is_empty() => serializer.collect_map(
                fields.iter().filter_map(|(name, field)| Some((name, Without(field, omitted.below(name)?)))),
            ),
            Value::Array(items) => serializer.collect_seq(items.iter().map(|item| Without(item, omitted))),
            _ => value.serialize(serializer),
        }
    }
}
