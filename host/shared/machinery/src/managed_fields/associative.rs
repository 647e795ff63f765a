//! Validates associative lists and sets in an applied configuration.
//!
//! Other writes are not validated this way, so stored objects may contain such errors. They are left unchanged.

use super::field_set::{PathElement, render};
use super::typed::{self, View, item_element};
use crate::schema::{SchemaSet, TypeId};
use serde_json::Value;
use std::collections::BTreeSet;

/// Maximum number of errors reported for one configuration.
const MAX_ERRORS: usize = 100;

/// Reports duplicate list items and items without any key, with the messages of `structured-merge-diff`.
#[must_use]
pub fn faults(set: &SchemaSet, id: TypeId, value: &Value) -> Vec<String> {
    let mut walk = Walk { set, path: Vec::new(), faults: Vec::new() };
    walk.value(typed::root(set, id), value);
    walk.faults
}

struct Walk<'a> {
    set: &'a SchemaSet,
    path: Vec<PathElement>,
    faults: Vec<String>,
}

impl Walk<'_> {
    fn value(&mut self, view: View<'_>, value: &Value) {
        match (view, value) {
            (View::Struct(_) | View::Map(_), Value::Object(object)) => {
                for (key, inner) in object.iter().filter(|(_, inner)| inner.is_object() || inner.is_array()) {
                    self.path.push(PathElement::field(key));
                    self.value(typed::view(self.set, view.child(key), inner), inner);
                    self.path.pop();
                }
            }
            (View::Set | View::Keyed(..), Value::Array(items)) => {
                let mut seen = BTreeSet::new();
                for (at, item) in items.iter().enumerate() {
                    let element = item_element(self.set, view, item);
                    if let (View::Keyed(_, merge), true) =
                        (view, element == PathElement::key(Default::default()))
                    {
                        let keys: Vec<String> = merge.keys.iter().map(|key| format!("{key:?}")).collect();
                        self.error(&format!(
                            "element {at}: associative list with keys has an element that omits all key fields [{}] \
                             (and doesn't have default values for any key fields)",
                            keys.join(" ")
                        ));
                        continue;
                    }
                    if seen.contains(&element) {
                        self.error(&format!(
                            "duplicate entries for key {}",
                            render(std::slice::from_ref(&element))
                        ));
                    }
                    if let Some(node) = view.item() {
                        self.path.push(element.clone());
                        self.value(typed::view(self.set, Some(node), item), item);
                        self.path.pop();
                    }
                    seen.insert(element);
                }
            }
            _ => {}
        }
    }

    fn error(&mut self, what: &str) {
        if self.faults.len() < MAX_ERRORS {
            self.faults.push(format!("{}: {what}", render(&self.path)));
        }
    }
}
