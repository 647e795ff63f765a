//! Checks PVC expansion. Source: `plugin/pkg/admission/storage/persistentvolume/resize`.

use orlop_sdk::apimachinery::quantity::Quantity;
use serde_json::Value;

fn size(claim: &Value) -> Option<Quantity> {
    Quantity::parse(claim.pointer("/spec/resources/requests/storage")?.as_str()?).ok()
}

/// Returns the StorageClass of a PVC, or an empty string.
fn class(claim: &Value) -> &str {
    let annotations = claim.pointer("/metadata/annotations");
    let old_way = annotations.and_then(|all| all.get("volume.beta.kubernetes.io/storage-class"));
    let class = old_way.or_else(|| claim.pointer("/spec/storageClassName"));
    class.and_then(Value::as_str).unwrap_or_default()
}

/// Checks an update of a PVC.
///
/// # Errors
/// The reason that the PVC may not be expanded.
pub(crate) fn check(new: &Value, old: &Value, classes: &Value) -> Result<(), &'static str> {
    let grows = match (size(new), size(old)) {
        (Some(new), Some(old)) => new.nanos() > old.nanos(),
        (new, old) => new.is_some() && old.is_none(),
    };
    if !grows {
        return Ok(());
    }
    if old.pointer("/status/phase").and_then(Value::as_str) != Some("Bound") {
        return Err("Only bound persistent volume claims can be expanded");
    }
    let name = class(new);
    let mut classes = classes.as_array().into_iter().flatten();
    let class = classes.find(|one| one.pointer("/metadata/name").and_then(Value::as_str) == Some(name));
    let allows = class.and_then(|one| one.get("allowVolumeExpansion")) == Some(&Value::Bool(true));
    if name.is_empty() || name != self::class(old) || !allows {
        return Err(
            "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn claim(size: &str, class: &str, phase: &str) -> Value {
        json!({"spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}}, "status": {"phase": phase}})
    }

    #[test]
    fn a_pvc_expands_only_if_its_class_allows_it() {
        let classes = json!([{"metadata": {"name": "fast"}, "allowVolumeExpansion": true}, {"metadata": {"name": "slow"}}]);
        let fixed = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize";
        for (new, old, expected) in [
            (claim("2Gi", "fast", "Bound"), claim("1Gi", "fast", "Bound"), Ok(())),
            (claim("1024Mi", "slow", "Bound"), claim("1Gi", "slow", "Bound"), Ok(())),
            (claim("2Gi", "slow", "Bound"), claim("1Gi", "slow", "Bound"), Err(fixed)),
            (claim("2Gi", "gone", "Bound"), claim("1Gi", "gone", "Bound"), Err(fixed)),
            (claim("2Gi", "", "Bound"), claim("1Gi", "", "Bound"), Err(fixed)),
            (
                claim("2Gi", "fast", "Pending"),
                claim("1Gi", "fast", "Pending"),
                Err("Only bound persistent volume claims can be expanded"),
            ),
        ] {
            assert_eq!(check(&new, &old, &classes), expected, "{new}");
        }
    }
}
