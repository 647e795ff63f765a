//! Finds `format` values in a schema that Kubernetes does not recognize and ignores with a warning.

use crate::apiextensions::custom::structural::walk;
use crate::json::{items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// The known string formats, without their hyphens.
const STRING_FORMATS: &str = "bsonobjectid uri email hostname ipv4 ipv6 cidr mac uuid uuid3 uuid4 uuid5 isbn isbn10 isbn13 \
                          creditcard ssn hexcolor rgbcolor byte password date duration datetime k8sshortname k8slongname";

/// The unknown formats in all versions of a CRD.
pub(super) fn unrecognized(definition: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for version in items(definition, &["spec", "versions"]) {
        walk(&version["schema"]["openAPIV3Schema"], "", &mut |_, schema| {
            let format = text(schema, &["format"]);
            let is_known = format.is_empty()
                || match text(schema, &["type"]) {
                    "" | "string" => {
                        let plain = format.replace('-', "");
                        STRING_FORMATS.split(' ').any(|known| known == plain)
                    }
                    "integer" => matches!(format, "int32" | "int64"),
                    "number" => matches!(format, "float" | "double"),
                    _ => false,
                };
            if !is_known {
                found.insert(format.to_owned());
            }
        });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_format_must_fit_its_type() {
        let properties = json!({
            "a": {"type": "string", "format": "date-time"}, "b": {"type": "integer", "format": "int32"},
            "c": {"type": "integer", "format": "uint16"}, "d": {"type": "string", "format": "int64"},
        });
        let definition =
            json!({"spec": {"versions": [{"schema": {"openAPIV3Schema": {"properties": properties}}}]}});
        assert_eq!(Vec::from_iter(unrecognized(&definition)), ["int64", "uint16"]);
    }
}
