//! The claim that stands for a pod's extended resources on a node where a DeviceClass provides them.

use crate::Classes;
use orlop_apimachinery::Quantity;
use orlop_apimachinery::json::{items, text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Every class backs the extended resource with this prefix and its name.
pub const IMPLICIT_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// The annotation that marks such a claim.
pub const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";
/// How much of a pod's name is part of its claim's name.
const MAX_STEM: usize = 200;

/// The pod field `computed.extendedResourceClaim`.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ExtendedClaim {
    /// The claim's name.
    pub name: String,
    /// The requested resources that a class backs.
    pub resources: BTreeMap<String, Backed>,
}

/// The part of an [`ExtendedClaim`] for one resource.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Backed {
    /// The DeviceClass.
    pub class: String,
    /// The number of devices, by the name of a request.
    pub requests: BTreeMap<String, i64>,
    /// The names of a container and of a request that it uses.
    pub mappings: Vec<(String, String)>,
}

impl ExtendedClaim {
    /// Returns the claim for a pod, if it requests a resource that a class backs.
    #[must_use]
    pub fn of(pod: &Value, classes: &Classes) -> Option<Self> {
        classes.names().next()?;
        let init = items(&pod["spec"]["initContainers"]).map(|it| (it, it["restartPolicy"] == "Always"));
        let containers = init.chain(items(&pod["spec"]["containers"]).map(|it| (it, true)));
        let mut uses: BTreeMap<(&str, &str), Vec<Use<'_>>> = BTreeMap::new();
        for (index, (container, is_lasting)) in containers.enumerate() {
            let requests: BTreeMap<_, _> =
                container["resources"]["requests"].as_object().into_iter().flatten().collect();
            for (position, (resource, quantity)) in requests.into_iter().enumerate() {
                if let Some(class) = classes.backing(resource)
                    && let Some(count @ 1..) = Quantity::from_value(quantity).map(Quantity::value)
                {
                    let (container, request) =
                        (text(&container["name"]), format!("container-{index}-request-{position}"));
                    uses.entry((resource, class)).or_default().push(Use {
                        container,
                        request,
                        count,
                        is_lasting,
                    });
                }
            }
        }
        let resources =
            uses.iter().map(|((resource, class), uses)| ((*resource).to_owned(), backed(class, uses)));
        (!uses.is_empty()).then(|| Self { name: name(pod), resources: resources.collect() })
    }

    /// Returns the claim's `spec` for those of its resources that are included, or `None` if none is.
    #[must_use]
    pub fn spec(&self, includes: impl Fn(&str) -> bool) -> Option<Value> {
        let included = self.resources.iter().filter(|(resource, _)| includes(resource));
        let requests =
            included.flat_map(|(_, it)| it.requests.iter().map(|(name, count)| (name, (&it.class, count))));
        let requests = requests.collect::<BTreeMap<_, _>>().into_iter().map(|(name, (class, count))| {
            json!({"name": name, "exactly": {"deviceClassName": class, "allocationMode": "ExactCount", "count": count}})
        });
        (requests.len() > 0).then(|| json!({"devices": {"requests": requests.collect::<Vec<_>>()}}))
    }

    /// Returns the pod's `status.extendedResourceClaimStatus` for the included resources.
    #[must_use]
    pub fn status(&self, includes: impl Fn(&str) -> bool) -> Value {
        let mappings =
            self.resources.iter().filter(|(resource, _)| includes(resource)).flat_map(|(resource, it)| {
                it.mappings.iter().map(move |(container, request)| {
                json!({"containerName": container, "resourceName": resource, "requestName": request})
            })
            });
        json!({"resourceClaimName": self.name, "requestMappings": mappings.collect::<Vec<_>>()})
    }
}

/// The name is the same in every attempt, so that an interrupted one leaves no second claim.
fn name(pod: &Value) -> String {
    if let Some(name) = pod["status"]["extendedResourceClaimStatus"]["resourceClaimName"].as_str() {
        return name.to_owned();
    }
    let (name, uid) = (text(&pod["metadata"]["name"]), text(&pod["metadata"]["uid"]));
    let stem: String = name.chars().take(MAX_STEM).collect();
    let suffix: String = uid.chars().rev().filter(char::is_ascii_alphanumeric).take(6).collect();
    format!("{}-extended-resources-{suffix}", stem.trim_end_matches('.'))
}

/// A container's request for one resource.
struct Use<'a> {
    container: &'a str,
    request: String,
    count: i64,
    /// Whether it is an app container or a sidecar.
    is_lasting: bool,
}

/// Each lasting container gets its own devices. An init container borrows those of containers that start after it, and
/// all init containers share one more request if that is not enough.
fn backed(class: &str, uses: &[Use<'_>]) -> Backed {
    let lasting = || uses.iter().filter(|it| it.is_lasting);
    let mut mappings: Vec<(&Use<'_>, Option<&Use<'_>>)> = lasting().map(|it| (it, Some(it))).collect();
    let mut shortfalls = Vec::new();
    for (position, init) in uses.iter().enumerate().filter(|(_, it)| !it.is_lasting) {
        let mut missing = init.count;
        let mut lenders = uses.iter().skip(position).filter(|it| it.is_lasting);
        while let Some(lender) = lenders.next().filter(|_| missing > 0) {
            missing -= lender.count;
            mappings.push((init, Some(lender)));
        }
        if missing > 0 {
            mappings.push((init, None));
            shortfalls.push((init, missing));
        }
    }
    let extra = shortfalls.into_iter().min_by_key(|(_, missing)| Reverse(*missing));
    let requests =
        lasting().map(|it| (it, it.count)).chain(extra).map(|(it, count)| (it.request.clone(), count));
    let mappings = mappings.into_iter().filter_map(|(user, lender)| {
        Some((user.container.to_owned(), lender.or(extra.map(|(it, _)| it))?.request.clone()))
    });
    Backed { class: class.to_owned(), requests: requests.collect(), mappings: mappings.collect() }
}
