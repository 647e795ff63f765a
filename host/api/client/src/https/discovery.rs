//! Discovers the served resources, with aggregated discovery or, on servers without it, legacy discovery.

use super::Shared;
use super::exchange::Request;
use super::objects::invalid_response;
use crate::api::{ApiError, ApiResource};
use orlop_apimachinery::{Gvk, Gvr};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::HashSet;

const AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/// `APIGroupDiscoveryList`, `APIVersions` or `APIGroupList`.
#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct Document {
    kind: String,
    items: Vec<Group>,
    versions: Vec<String>,
    groups: Vec<ClassicGroup>,
}

#[derive(Deserialize)]
struct Group {
    #[serde(default)]
    metadata: Named,
    versions: Vec<Version>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct Version {
    version: String,
    #[serde(default)]
    resources: Vec<Resource>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    resource: String,
    response_kind: Option<Kind>,
    #[serde(default)]
    scope: String,
    #[serde(default)]
    verbs: Vec<String>,
}

#[derive(Deserialize)]
struct Kind {
    #[serde(default)]
    group: String,
    #[serde(default)]
    version: String,
    kind: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClassicGroup {
    versions: Vec<ClassicVersion>,
    preferred_version: Option<ClassicVersion>,
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
struct ClassicVersion {
    group_version: String,
}

#[derive(Deserialize)]
struct ClassicList {
    #[serde(default)]
    resources: Vec<ClassicResource>,
}

#[derive(Deserialize)]
struct ClassicResource {
    name: String,
    kind: String,
    #[serde(default)]
    namespaced: bool,
    #[serde(default)]
    verbs: Vec<String>,
}

impl Shared {
    /// Returns the resources whose objects are stored. Create-only resources, such as reviews, are left out.
    pub(super) async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        let mut found = Vec::new();
        for path in ["/api", "/apis"] {
            let request = Request { accept: AGGREGATED, ..Request::get(path) };
            let response: Document = self.parsed(&request).await?;
            if response.kind == "APIGroupDiscoveryList" {
                found.extend(response.items.into_iter().flat_map(aggregated));
                continue;
            }
            let mut versions: Vec<String> = response.versions;
            for group in response.groups {
                // Put the preferred version first, as aggregated discovery does.
                let first = group.preferred_version.iter();
                let others = group.versions.iter().filter(|v| Some(*v) != group.preferred_version.as_ref());
                versions.extend(first.chain(others).map(|v| v.group_version.clone()));
            }
            for version in versions {
                let path = format!("{path}/{version}");
                let list: ClassicList = match self.parsed(&Request::get(&path)).await {
                    // An aggregated API server is unavailable. The other groups are still served.
                    Err(ApiError::Status(status)) if status.code == 503 || status.code == 404 => continue,
                    list => list?,
                };
                let all = list.resources.into_iter().filter(|r| !r.name.contains('/'));
                found.extend(all.map(|resource| ApiResource {
                    gvr: Gvr::from_api_version(&version, &resource.name),
                    gvk: Gvk::from_api_version(&version, &resource.kind),
                    namespaced: resource.namespaced,
                    verbs: resource.verbs,
                    preferred: false,
                    aggregated: false,
                }));
            }
        }
        found.retain(|resource| resource.verbs.iter().any(|verb| verb == "get" || verb == "list"));
        // A group's versions are in order of preference.
        let mut seen = HashSet::new();
        for resource in &mut found {
            resource.preferred = seen.insert((resource.gvr.group.clone(), resource.gvr.resource.clone()));
        }
        Ok(found)
    }

    async fn parsed<T: DeserializeOwned>(&self, request: &Request<'_>) -> Result<T, ApiError> {
        let body = self.whole(request).await?;
        serde_json::from_slice(&body).map_err(|e| invalid_response("a discovery document", &e))
    }
}

fn aggregated(group: Group) -> impl Iterator<Item = ApiResource> {
    let name = group.metadata.name;
    group.versions.into_iter().flat_map(move |Version { version, resources }| {
        let name = name.clone();
        resources.into_iter().filter_map(move |resource| {
            let mut kind = resource.response_kind?;
            // kube-apiserver omits the group and the version if they are those of the resource.
            if kind.version.is_empty() {
                (kind.group, kind.version) = (name.clone(), version.clone());
            }
            Some(ApiResource {
                gvr: Gvr {
                    group: name.clone().into(),
                    version: version.clone().into(),
                    resource: resource.resource.into(),
                },
                gvk: Gvk { group: kind.group.into(), version: kind.version.into(), kind: kind.kind.into() },
                namespaced: resource.scope == "Namespaced",
                verbs: resource.verbs,
                preferred: false,
                aggregated: false,
            })
        })
    })
}
