//! Quantities of resources, as the integers with which the scheduler counts.

use orlop_apimachinery::Quantity;
use orlop_apimachinery::resources::CPU;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Amounts by resource name: milli-CPU for `cpu`, otherwise units. Unset resources have no entry.
pub type Amounts = BTreeMap<String, i64>;

/// Parses a quantity as an integer, rounded up, with `cpu` in thousandths.
///
/// Returns `None` for an invalid quantity, and saturates on overflow.
#[must_use]
pub fn amount(resource: &str, quantity: &Value) -> Option<i64> {
    let quantity = Quantity::from_value(quantity)?;
    Some(if resource == CPU { quantity.milli_value() } else { quantity.value() })
}

/// A resource list in a view. Invalid quantities are skipped.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "BTreeMap<String, Value>")]
pub struct AmountList(pub Amounts);

impl From<BTreeMap<String, Value>> for AmountList {
    fn from(list: BTreeMap<String, Value>) -> Self {
        Self(
            list.into_iter()
                .filter_map(|(name, quantity)| amount(&name, &quantity).map(|it| (name, it)))
                .collect(),
        )
    }
}
