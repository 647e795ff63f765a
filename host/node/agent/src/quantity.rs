//! Converts between the API's quantities and integers, rounding up. The parser is that of `orlop_apimachinery`.

use orlop_apimachinery::quantity::Quantity as Parsed;
use orlop_types::QuantityText as Quantity;
use std::collections::BTreeMap;

/// Resource list of a container or node.
pub(crate) type Resources = BTreeMap<String, Quantity>;

/// Parses a quantity into thousandths, rounded up. Returns `None` if it is invalid.
pub(crate) fn milli(text: &str) -> Option<i64> {
    Parsed::parse(text).ok().map(Parsed::milli_value)
}

/// Parses a quantity into whole units, rounded up. Returns `None` if it is invalid.
pub(crate) fn whole(text: &str) -> Option<i64> {
    Parsed::parse(text).ok().map(Parsed::value)
}

/// Milli-CPUs of a resource list, if it names any.
pub(crate) fn cpu_millis(resources: Option<&Resources>) -> Option<i64> {
    milli(&resources?.get("cpu")?.0)
}

/// Bytes of `name` in a resource list, if it names any.
pub(crate) fn bytes_of(resources: Option<&Resources>, name: &str) -> Option<i64> {
    whole(&resources?.get(name)?.0)
}

/// Milli-CPUs as a quantity, in canonical form.
pub(crate) fn from_millis(millis: i64) -> Quantity {
    if millis % 1000 == 0 { Quantity((millis / 1000).to_string()) } else { Quantity(format!("{millis}m")) }
}

/// Formats bytes in Ki, as the kubelet reports memory, or as a plain number if they are not a multiple of 1024.
pub(crate) fn from_bytes(bytes: i64) -> Quantity {
    if bytes != 0 && bytes % 1024 == 0 {
        Quantity(format!("{}Ki", bytes / 1024))
    } else {
        Quantity(bytes.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_kubernetes_writes() {
        for (text, m, w) in [
            ("100m", 100, 1),
            ("1", 1000, 1),
            ("1.5", 1500, 2),
            ("64Mi", 64 * 1024 * 1024 * 1000, 64 * 1024 * 1024),
            ("1e3", 1_000_000, 1000),
            ("12E-1", 1200, 2),
            ("0.1", 100, 1),
            ("1u", 1, 1),
            ("-1", -1000, -1),
            ("2G", 2_000_000_000_000, 2_000_000_000),
        ] {
            assert_eq!(milli(text), Some(m), "{text}");
            assert_eq!(whole(text), Some(w), "{text}");
        }
        for text in ["", "x", "1x", "1.2.3", "m", "--1", "1ki"] {
            assert_eq!(milli(text), None, "{text}");
        }
    }

    #[test]
    fn writes_canonically() {
        assert_eq!(from_millis(2000).0, "2");
        assert_eq!(from_millis(250).0, "250m");
        assert_eq!(from_bytes(2048).0, "2Ki");
        assert_eq!(from_bytes(1000).0, "1000");
    }
}
