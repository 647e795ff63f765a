//! Discovers the resources of one API group.
//!
//! The client's own discovery reads all groups, and leaves out subresources and reviews, which permissions can name.

use anyhow::Result;
use http::Method;
use orlop_apimachinery::Gvr;
use orlop_client::HttpsClient;
use orlop_types::meta::v1::{APIGroupList, APIResource, APIResourceList};
use serde::de::DeserializeOwned;

/// A served resource.
#[derive(Clone)]
pub(crate) struct Resource {
    pub(crate) gvr: Gvr,
    pub(crate) kind: String,
    pub(crate) is_namespaced: bool,
}

/// Finds a resource by its group and plural name. Returns `None` if it is not served.
pub(crate) async fn find(client: &HttpsClient, group: &str, plural: &str) -> Result<Option<Resource>> {
    Ok(of_group(client, group).await?.into_iter().find(|resource| resource.gvr.resource == plural))
}

/// Returns the resources of a group, or none if it is not served. Those of the most stable version come first.
pub(crate) async fn of_group(client: &HttpsClient, group: &str) -> Result<Vec<Resource>> {
    let mut resources = Vec::new();
    for version in api_versions(client, group).await? {
        let served = of_version(client, &version).await?.into_iter().filter(|it| !it.name.contains('/'));
        resources.extend(served.map(|resource| Resource {
            gvr: Gvr::from_api_version(&version, &resource.name),
            kind: resource.kind,
            is_namespaced: resource.namespaced,
        }));
    }
    Ok(resources)
}

/// Returns the resources and subresources of an `apiVersion`.
pub(crate) async fn of_version(client: &HttpsClient, api_version: &str) -> Result<Vec<APIResource>> {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    Ok(get::<APIResourceList>(client, &format!("/{root}/{api_version}")).await?.resources)
}

async fn api_versions(client: &HttpsClient, group: &str) -> Result<Vec<String>> {
    if group.is_empty() {
        return Ok(vec!["v1".to_owned()]);
    }

    let found = get::<APIGroupList>(client, "/apis").await?.groups.into_iter().find(|it| it.name == group);
    Ok(found.into_iter().flat_map(|group| group.versions).map(|version| version.group_version).collect())
}

async fn get<T: DeserializeOwned>(client: &HttpsClient, path: &str) -> Result<T> {
    Ok(serde_json::from_slice(&client.raw(Method::GET, path, Vec::new().into()).await?)?)
}
