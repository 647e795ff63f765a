//! Accessors for placed pods and watched objects, which are plain JSON and therefore identified by their address.

use crate::fields::{Declared, descend};
use serde_json::Value;
use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

struct Partial {
    addresses: Range<*const Value>,
    declared: Arc<Declared>,
}

thread_local! {
    /// The objects that the running handler has received.
    static PARTIAL: RefCell<Vec<Partial>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn track(objects: &[Value], declared: &Arc<Declared>) {
    PARTIAL.with_borrow_mut(|all| {
        all.push(Partial { addresses: objects.as_ptr_range(), declared: declared.clone() });
    });
}

pub(super) fn forget_all() {
    PARTIAL.with_borrow_mut(Vec::clear);
}

fn declared(object: &Value) -> Option<Arc<Declared>> {
    let address = std::ptr::from_ref(object);
    PARTIAL.with_borrow(|all| Some(all.iter().rfind(|it| it.addresses.contains(&address))?.declared.clone()))
}

/// The accessors of a [`Pod`](crate::Pod), for placed pods and watched objects.
///
/// The rule fails if they read an undeclared field, whereas indexing the JSON gives null.
pub trait Accessors {
    /// Returns a nested field, or null.
    #[track_caller]
    fn at(&self, path: &[&str]) -> &Value;

    /// `metadata.name`
    #[track_caller]
    fn name(&self) -> &str {
        self.at(&["metadata", "name"]).as_str().unwrap_or_default()
    }

    /// Empty for a cluster-scoped object.
    #[track_caller]
    fn namespace(&self) -> &str {
        self.at(&["metadata", "namespace"]).as_str().unwrap_or_default()
    }

    /// Returns the value of a label.
    #[track_caller]
    fn label(&self, key: &str) -> Option<&str> {
        self.at(&["metadata", "labels", key]).as_str()
    }

    /// Returns the value of an annotation.
    #[track_caller]
    fn annotation(&self, key: &str) -> Option<&str> {
        self.at(&["metadata", "annotations", key]).as_str()
    }
}

impl Accessors for Value {
    fn at(&self, path: &[&str]) -> &Value {
        let value = descend(self, path);
        if value.is_null()
            && let Some(declared) = declared(self)
        {
            declared.require(path);
        }
        value
    }
}
