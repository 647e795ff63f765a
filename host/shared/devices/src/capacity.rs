//! How much of a device's capacity a request consumes.

use crate::api::{Device, DeviceCapacity, Quantities};
use orlop_apimachinery::Quantity;
use orlop_apimachinery::quantity::Format;

/// Returns what a request would consume of each capacity, in the device's order, or `None` if the device cannot provide
/// it even while it is idle.
pub(crate) fn consumption(device: &Device, requested: &Quantities) -> Option<Vec<Quantity>> {
    if requested.keys().any(|name| !device.capacity.contains_key(name)) {
        return None;
    }
    let amount = |(name, capacity): (&String, &DeviceCapacity)| {
        // A negative amount would add capacity for other claims.
        rounded(capacity, requested.get(name).copied()).filter(|it| it.signum() >= 0 && *it <= capacity.value)
    };
    device.capacity.iter().map(amount).collect()
}

/// Rounds a request up to the next amount that the capacity's policy allows.
fn rounded(capacity: &DeviceCapacity, requested: Option<Quantity>) -> Option<Quantity> {
    let (Some(requested), Some(policy)) = (requested, &capacity.request_policy) else {
        return requested.or_else(|| capacity.request_policy.as_ref()?.default).or(Some(capacity.value));
    };
    let Some(range) = &policy.valid_range else {
        let next = policy.valid_values.iter().copied().filter(|valid| *valid >= requested).min();
        return next.or(policy.valid_values.is_empty().then_some(requested));
    };
    let amount = match range.step.filter(|step| step.signum() > 0) {
        Some(step) if requested > range.min => {
            let steps = requested.sub(range.min).nanos().checked_add(step.nanos() - 1)? / step.nanos();
            let nanos = steps.checked_mul(step.nanos())?.checked_add(range.min.nanos())?;
            match nanos % 1_000_000_000 {
                0 => Quantity::new((nanos / 1_000_000_000).try_into().ok()?, Format::BinarySi),
                _ => Quantity::from_milli((nanos / 1_000_000).try_into().ok()?, Format::DecimalSi)
                    .max(requested),
            }
        }
        _ => requested.max(range.min),
    };
    range.max.is_none_or(|max| amount <= max).then_some(amount)
}
