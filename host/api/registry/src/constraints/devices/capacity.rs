//! Constraints on the request policy of a consumable capacity.

use crate::json::items;
use orlop_apimachinery::Quantity;
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, required};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

pub(super) fn request_policy(capacity: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const BOTH: &str = r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#;
    let (policy, total) =
        (&capacity["requestPolicy"], Quantity::from_value(&capacity["value"]).unwrap_or_default());
    let (values, range) = (items(policy, &["validValues"]), &policy["validRange"]);
    let field = match (values.is_empty(), range.is_null()) {
        (true, true) => return,
        (false, false) => return errors.push(forbidden(path, BOTH)),
        (false, true) => "validValues",
        (true, false) => "validRange",
    };
    match Quantity::from_value(&policy["default"]) {
        None => errors.push(required(&path.child("default"), &format!("required when {field} is defined"))),
        Some(default) if range.is_null() => valid_values(values, default, total, &path.child(field), errors),
        Some(default) => valid_range(range, default, total, &path.child(field), errors),
    }
}

fn valid_values(values: &[Value], default: Quantity, total: Quantity, path: &Path, errors: &mut Vec<Cause>) {
    let mut values = values.iter().filter_map(Quantity::from_value);
    let mut previous = None;
    for (i, value) in values.clone().enumerate() {
        let (path, shown) = (path.index(i), value.to_string());
        if previous > Some(value) {
            errors.push(invalid(&path, shown, "values must be sorted in ascending order"));
        } else if previous == Some(value) {
            errors.push(duplicate(&path, shown));
        } else if value > total {
            errors.push(invalid(&path, shown, &format!("option is larger than capacity value: {total}")));
        }
        previous = Some(value);
    }
    if !values.any(|value| value == default) {
        errors.push(invalid(
            path,
            default.to_string(),
            "default value is not valid according to the requestPolicy",
        ));
    }
}

fn valid_range(range: &Value, default: Quantity, total: Quantity, path: &Path, errors: &mut Vec<Cause>) {
    let [min, max, step] = ["min", "max", "step"].map(|field| Quantity::from_value(&range[field]));
    let Some(min) = min else {
        return errors.push(required(&path.child("min"), "required when validRange is defined"));
    };
    let mut reject_if = |is_wrong: bool, field: &str, value: Quantity, reason: std::fmt::Arguments<'_>| {
        errors.extend(is_wrong.then(|| invalid(&path.child(field), value.to_string(), &reason.to_string())));
    };
    reject_if(min > total, "min", min, format_args!("min is larger than capacity value: {total}"));
    reject_if(default < min, "min", default, format_args!("default is less than min: {min}"));
    if let Some(max) = max {
        reject_if(min > max, "max", min, format_args!("min is larger than max: {max}"));
        reject_if(max > total, "max", max, format_args!("max is larger than capacity value: {total}"));
        reject_if(default > max, "max", default, format_args!("default is more than max: {max}"));
    }
    let Some(step) = step else { return };
    let next = min.add(step);
    reject_if(step.signum() <= 0, "step", step, format_args!("must be greater than zero"));
    reject_if(
        next > total,
        "step",
        step,
        format_args!("one step {next} is larger than capacity value: {total}"),
    );
    for value in max.into_iter().chain([default]) {
        let is_between = value.sub(min).nanos().checked_rem(step.nanos()).is_some_and(|rest| rest != 0);
        reject_if(
            is_between,
            "step",
            value,
            format_args!("value is not a multiple of a given step ({step}) from ({min})"),
        );
    }
}
