//! Rejects CEL selectors that do not compile or may cost too much.

use crate::json::text;
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::status::Cause;
use orlop_cel::device::{MAX_COST, Selector};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Mutex;

/// The number of remembered expressions at which all are dropped.
const MAX_ACCEPTED: usize = 256;

/// Recently accepted expressions. All claims from one template have the same ones.
static ACCEPTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

pub(super) fn expression(source: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let source = text(source, &[]);
    if ACCEPTED.lock().is_ok_and(|accepted| accepted.contains(source)) {
        return;
    }
    match Selector::compile(source) {
        Err(error) => errors.push(invalid(path, source, &error.to_string())),
        Ok(selector) if selector.estimate() > MAX_COST => {
            errors.push(forbidden(path, "too complex, exceeds cost limit"));
        }
        Ok(_) => {
            let Ok(mut accepted) = ACCEPTED.lock() else { return };
            if accepted.len() >= MAX_ACCEPTED {
                accepted.clear();
            }
            accepted.insert(source.to_owned());
        }
    }
}
