//! Shares the reduced form of a changed object among the watches of all nodes.

use orlop_apimachinery::{Object, Status};
use orlop_auth::authz::PeerView;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// Watches are rarely more revisions apart than this. One that is reduces its objects itself.
const SLOTS: u64 = 256;

/// An object, which is identified by its address, and its reduced form.
type Reduced = (Weak<Object>, Arc<Object>);

/// Recently reduced objects, by their revision modulo [`SLOTS`].
#[derive(Default)]
pub(crate) struct PeerViews(Mutex<HashMap<u64, Reduced>>);

impl PeerViews {
    /// Like [`PeerView::of`].
    pub(super) fn of(&self, view: PeerView, object: &Arc<Object>) -> Result<Arc<Object>, Status> {
        let slot = object.meta().resource_version % SLOTS;
        if let Some((known, reduced)) = self.0.lock().get(&slot)
            && known.as_ptr() == Arc::as_ptr(object)
        {
            return Ok(reduced.clone());
        }
        let reduced = view.of(object)?;
        self.0.lock().insert(slot, (Arc::downgrade(object), reduced.clone()));
        Ok(reduced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_object_is_reduced_once_and_not_confused_with_another() {
        let [a, b] = ["a", "b"].map(|name| {
            Arc::new(
                Object::from_value(&json!({"metadata": {"name": name, "resourceVersion": "7"}})).unwrap(),
            )
        });
        let views = PeerViews::default();
        let [first, again, other] = [&a, &a, &b].map(|node| views.of(PeerView::Node, node).unwrap());
        assert!(Arc::ptr_eq(&first, &again));
        assert_eq!([first.name(), other.name()], ["a", "b"]);
    }
}
