//! The claims of a pod, from its computed fields.

use orlop_devices::extended::ExtendedClaim;
use orlop_sdk::apimachinery::json::{flag, items, text};
use orlop_sdk::serde::Deserialize;
use orlop_sdk::serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// See the module. Claims are named `namespace/name`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PodClaims {
    /// `namespace/name` of the pod.
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) is_bound: bool,
    /// Those of `spec.resourceClaims`, each once, and whether the pod must own it.
    pub(crate) claims: Vec<(Arc<str>, bool)>,
    /// Whether a claim from a template does not exist yet.
    pub(crate) is_incomplete: bool,
    /// The claim for its extended resources, which is needed only on some nodes.
    pub extended: Option<(Arc<str>, ExtendedClaim)>,
    /// Why that claim cannot be decoded.
    pub(crate) error: Option<String>,
}

impl PodClaims {
    /// Returns `None` for a pod that needs no claim.
    #[must_use]
    pub fn of(pod: &Value) -> Option<Self> {
        let computed = &pod["computed"];
        let claimant = computed.get("claimant")?;
        let qualified = |name: &str| format!("{}/{name}", text(&claimant["namespace"]));
        let mut this = Self {
            name: qualified(text(&claimant["name"])),
            uid: text(&claimant["uid"]).to_owned(),
            is_bound: flag(&claimant["bound"]),
            ..Self::default()
        };

        match Option::<ExtendedClaim>::deserialize(&computed["extendedResourceClaim"]) {
            Ok(claim) => this.extended = claim.map(|claim| (qualified(&claim.name).into(), claim)),
            Err(error) => this.error = Some(error.to_string()),
        }

        let mut names = BTreeSet::new();
        for item in items(&computed["resourceClaims"]) {
            this.is_incomplete |= item.get("name").is_none();
            let key = item["name"].as_str().filter(|name| names.insert(*name)).map(qualified);
            this.claims.extend(key.map(|key| (key.into(), item.get("pod").is_some())));
        }
        Some(this)
    }

    /// Returns all claims that it may use.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.claims.iter().map(|(key, _)| key).chain(self.extended.iter().map(|(key, _)| key))
    }
}
