//! NodeDeclaredFeatureValidator: rejects pod updates that need a feature which the pod's node lacks.
//!
//! Source of the behavior and messages: `plugin/pkg/admission/nodedeclaredfeatures`.

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};
use orlop_sdk::apimachinery::json::items;
use serde_json::Value;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct NodeDeclaredFeatureValidator;

impl AdmissionPlugin for NodeDeclaredFeatureValidator {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn validate(&self, request: &Request) -> Response {
        rejection(&request.object["spec"], &request.old_object["spec"], request.context(0))
            .map_or_else(Response::allow, |why| Response::deny(request.forbidden(&why)))
    }
}

fn rejection(new: &Value, old: &Value, node: &Value) -> Option<String> {
    let name = new["nodeName"].as_str()?;
    let is_resized = |new: &Value, old: &Value| new["resources"] != old["resources"];
    let mut inits = items(&new["initContainers"]).zip(items(&old["initContainers"]));
    let features = [
        ("InPlacePodLevelResourcesVerticalScaling", is_resized(new, old)),
        (
            "InPlacePodVerticalScalingInitContainers",
            inits.any(|(new, old)| old["restartPolicy"] != "Always" && is_resized(new, old)),
        ),
    ];
    let is_declared = |feature: &str| items(&node["status"]["declaredFeatures"]).any(|own| own == feature);
    let lacking: Vec<&str> = features
        .iter()
        .filter(|(feature, needed)| *needed && !is_declared(feature))
        .map(|(feature, _)| *feature)
        .collect();
    match lacking.join(", ").as_str() {
        "" => None,
        _ if node.is_null() => Some(format!("node {name:?} not found")),
        lacking => {
            Some(format!("pod update requires features {lacking} which are not available on node {name:?}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_change_needs_its_feature() {
        let spec = |own: u8, init: u8, sidecar: u8| {
            let cpu = |cpu| json!({"limits": {"cpu": cpu}});
            json!({"nodeName": "n", "resources": cpu(own),
                "initContainers": [{"resources": cpu(init)}, {"resources": cpu(sidecar), "restartPolicy": "Always"}]})
        };
        let node = json!({"status": {"declaredFeatures": ["InPlacePodLevelResourcesVerticalScaling"]}});
        let old = spec(1, 1, 1);
        assert_eq!(rejection(&spec(2, 1, 2), &old, &node), None);
        assert_eq!(rejection(&spec(1, 1, 2), &old, &Value::Null), None);
        assert_eq!(rejection(&spec(2, 1, 1), &old, &Value::Null).unwrap(), "node \"n\" not found");
        assert_eq!(
            rejection(&spec(2, 2, 1), &old, &node).unwrap(),
            "pod update requires features InPlacePodVerticalScalingInitContainers which are not available on node \"n\""
        );
    }
}
