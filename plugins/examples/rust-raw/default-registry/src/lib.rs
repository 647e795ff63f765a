//! DefaultRegistry: prefixes an image that has no registry with the configured one, so `nginx:1.27` becomes
//! `registry.example.com/nginx:1.27`. Other images are unchanged.

use orlop_sdk::admission::{AdmissionPlugin, Patch, Request, Response};
use orlop_sdk::serde::Deserialize;
use orlop_sdk::serde_json::{Value, json};

/// The fields of a pod spec that list containers.
const LISTS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];

/// The plugin's only state is its configuration.
#[derive(Deserialize)]
#[serde(crate = "orlop_sdk::serde", deny_unknown_fields)]
pub struct DefaultRegistry {
    /// The prefix, which can include a path.
    registry: String,
}

/// Whether an image name starts with a registry. As in all clients, the part before the first slash is a registry if it
/// has a dot or a colon, or is `localhost`.
fn names_registry(image: &str) -> bool {
    let first = image.split_once('/').map(|(first, _)| first);
    first.is_some_and(|first| first == "localhost" || first.contains(['.', ':']))
}

impl AdmissionPlugin for DefaultRegistry {
    fn new(config: &[u8]) -> Result<Self, String> {
        let this: Self = orlop_sdk::parse_config(config)?;
        let registry = this.registry.trim_end_matches('/').to_owned();
        if !names_registry(&format!("{registry}/")) {
            return Err(format!(
                "config: registry `{registry}` is not a host name; use a value such as registry.example.com"
            ));
        }
        Ok(Self { registry })
    }

    // This is idempotent. Existing containers keep their image, because changing it would restart them.
    fn mutate(&self, request: &Request) -> Response {
        let mut patch = Patch::new();
        for list in LISTS {
            let containers = request.object["spec"][list].as_array();
            let before = request.old_object["spec"][list].as_array();
            for (i, container) in containers.into_iter().flatten().enumerate() {
                let Some(image) = container["image"].as_str() else { continue };
                let stays = |old: &Value| old["name"] == container["name"] && old["image"] == image;
                if image.is_empty() || names_registry(image) || before.into_iter().flatten().any(stays) {
                    continue;
                }
                let image: Value = json!(format!("{}/{image}", self.registry));
                patch.set(&request.object, &["spec", list, &i.to_string(), "image"], image);
            }
        }
        Response::patch(patch)
    }
}

orlop_sdk::export_admission!(DefaultRegistry);

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::admission::{Operation, Outcome};
    use orlop_sdk::apimachinery::Gvr;

    #[test]
    fn registries_are_distinguished_from_paths() {
        for with in ["docker.io/library/nginx", "localhost/nginx", "host:5000/nginx", "a.b/c/d@sha256:00"] {
            assert!(names_registry(with), "{with}");
        }
        for without in ["nginx", "nginx:1.27", "library/nginx", "team/app:v1.2", "nginx@sha256:00"] {
            assert!(!names_registry(without), "{without}");
        }
    }

    #[test]
    fn mutation_is_idempotent() {
        let plugin = DefaultRegistry::new(br#"{"registry": "registry.example.com/mirror/"}"#).unwrap();
        let pods = Gvr::new("", "v1", "pods");
        let ask = |image: &str| {
            let pod = json!({"spec": {"containers": [{"image": image}]}});
            plugin.mutate(&Request::new(Operation::Create, &pods, "Pod", "shop", pod)).outcome
        };
        let Outcome::Allow(patch) = ask("nginx") else { panic!("a pod was refused") };
        let patch = String::from_utf8(patch.into_bytes()).unwrap();
        assert!(patch.contains(r#""registry.example.com/mirror/nginx""#), "{patch}");
        let Outcome::Allow(patch) = ask("registry.example.com/mirror/nginx") else {
            panic!("a pod was refused")
        };
        assert!(patch.is_empty());
    }

    #[test]
    fn an_invalid_registry_is_rejected() {
        assert!(DefaultRegistry::new(br#"{"registry": "mirror"}"#).is_err());
    }
}
