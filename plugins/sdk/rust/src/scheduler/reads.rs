//! Records what scheduling rules read, so that the host can reuse their results. See `orlop:extensions/reads`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

thread_local! {
    static PATHS: RefCell<BTreeMap<u32, Vec<Vec<String>>>> = RefCell::default();
    static CLASS: Cell<u32> = const { Cell::new(0) };
}

/// Attributes the following reads to a class.
pub(super) fn enter(class: u32) {
    CLASS.set(class);
}

pub(super) fn record(path: &[&str]) {
    PATHS.with_borrow_mut(|all| {
        let paths = all.entry(CLASS.get()).or_default();
        if !paths.iter().any(|known| known == path) {
            paths.push(path.iter().map(|key| (*key).to_owned()).collect());
        }
    });
}

pub(super) fn forget(class: u32) {
    PATHS.with_borrow_mut(|all| all.remove(&class));
}

#[cfg(target_family = "wasm")]
pub(crate) fn paths(class: u32) -> Vec<Vec<String>> {
    PATHS.with_borrow(|all| all.get(&class).cloned().unwrap_or_default())
}
