//! The users as which the host makes its requests.
//!
//! A custom plugin's requests impersonate `system:plugin:NAME`. Its ClusterRole covers several revisions, so it is bound
//! to a group, which a request has only if the grants of a running revision allow it.

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use orlop_apimachinery::user::{GROUP_PLUGINS, PLUGIN_PREFIX};
use orlop_apimachinery::{Gvr, Object, Status, UserInfo};
use orlop_client::authorization::{Attributes, Authorizer, Decision};
use orlop_client::https::HttpsClient;
use orlop_client::{
    Api, ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchOptions, WatchStream, WriteOptions,
};
use orlop_plugin_set::access::is_authorization_denial;
use orlop_types::core::v1::Namespace;
use orlop_types::rbac::v1::RoleRef;
use serde::Deserialize;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

const RBAC: &str = "rbac.authorization.k8s.io";

/// Returns the group that holds a plugin's `spec.grants`.
#[must_use]
pub fn grants_group(plugin: &str) -> String {
    format!("orlop:grants:{plugin}")
}

/// Returns the name of the group and the ClusterRole with which a confined plugin removes its finalizers in a terminating
/// namespace. Kubernetes deletes the plugin's RoleBinding there, and allows no new one.
pub(crate) fn finalizers_group(plugin: &str) -> String {
    format!("orlop:finalizers:{plugin}")
}

/// Whether a namespace is known to be terminating.
pub(crate) async fn is_terminating(client: &dyn ApiClient, namespace: &str) -> bool {
    Api::<Namespace>::all(client).undecoded().get(namespace).await.is_ok_and(|it| it.is_being_deleted())
}

/// Creates clients that share the host's connection.
#[derive(Clone)]
pub struct Identities {
    host: HttpsClient,
    authorizer: Arc<OnceLock<Arc<dyn Authorizer>>>,
}

impl Identities {
    #[must_use]
    pub fn new(host: HttpsClient) -> Self {
        Self { host, authorizer: Arc::default() }
    }

    /// Sets the authorizer of `spec.grants`, once. Until then, no grant applies.
    pub fn set_authorizer(&self, authorizer: Arc<dyn Authorizer>) {
        self.authorizer.get_or_init(|| authorizer);
    }

    /// Returns the client of a plugin's user, or the host's own for any other name.
    #[must_use]
    pub fn client(&self, user: &str) -> Arc<dyn ApiClient> {
        match user.strip_prefix(PLUGIN_PREFIX) {
            Some(name) => Arc::new(PluginClient {
                identities: self.clone(),
                user: UserInfo::plugin(name),
                group: grants_group(name),
                finalizers_group: finalizers_group(name),
            }),
            None if user == "system:kube-scheduler" => Arc::new(self.host.without_managed_fields()),
            None => Arc::new(self.host.clone()),
        }
    }
}

struct PluginClient {
    identities: Identities,
    user: UserInfo,
    group: String,
    finalizers_group: String,
}

impl PluginClient {
    /// Returns the client for a request without a body that needs all these verbs.
    async fn impersonate(&self, verbs: &[&str], at: ResourceRef<'_>) -> Result<HttpsClient, Status> {
        self.for_write(verbs, at, &[]).await
    }

    /// Like [`Self::impersonate`], for a request with a body.
    async fn for_write(
        &self,
        verbs: &[&str],
        at: ResourceRef<'_>,
        body: &[u8],
    ) -> Result<HttpsClient, Status> {
        let role = self.role_ref(at, body).await;
        self.with_group(self.is_granted(verbs, at, role.as_ref()).await.then_some(&self.group))
    }

    /// Returns the `roleRef` of the binding that a request writes. It is immutable, so a patch cannot misstate it.
    async fn role_ref(&self, at: ResourceRef<'_>, body: &[u8]) -> Option<RoleRef> {
        if body.is_empty() || at.gvr.group != RBAC || !at.gvr.resource.ends_with("rolebindings") {
            return None;
        }

        let stated = stated_role(body);
        if stated.is_some() || at.name.is_empty() {
            return stated;
        }
        stated_role(&self.identities.host.get(at).await.ok()?.bytes())
    }

    fn with_group(&self, group: Option<&str>) -> Result<HttpsClient, Status> {
        let value = |text: &str| {
            HeaderValue::from_str(text)
                .map_err(|_| Status::bad_request(format!("cannot impersonate {text:?}")))
        };

        let mut headers = HeaderMap::new();
        headers.append("impersonate-user", value(&self.user.name)?);
        headers.append("impersonate-group", value(GROUP_PLUGINS)?);
        if let Some(group) = group {
            headers.append("impersonate-group", value(group)?);
        }
        Ok(self.identities.host.with_headers(headers))
    }

    /// Whether RBAC has denied a granted request in a terminating namespace.
    async fn has_lost_binding(&self, error: &ApiError, verbs: &[&str], at: ResourceRef<'_>) -> bool {
        is_authorization_denial(error)
            && !at.namespace.is_empty()
            && self.is_granted(verbs, at, None).await
            && is_terminating(&self.identities.host, at.namespace).await
    }

    async fn is_granted(&self, verbs: &[&str], at: ResourceRef<'_>, role: Option<&RoleRef>) -> bool {
        let Some(authorizer) = self.identities.authorizer.get() else { return false };
        for verb in verbs {
            let request = Attributes {
                verb,
                group: &at.gvr.group,
                version: &at.gvr.version,
                resource: &at.gvr.resource,
                subresource: at.subresource,
                namespace: at.namespace,
                name: at.name,
                path: "",
            };
            for attributes in std::iter::once(request).chain(escalation(request, role)) {
                if !matches!(authorizer.authorize(&self.user, &attributes).await, Decision::Allow(_)) {
                    return false;
                }
            }
        }
        true
    }
}

/// Returns the `roleRef` of a binding. Without one, a write needs the grant to bind every ClusterRole.
fn stated_role(binding: &[u8]) -> Option<RoleRef> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Binding {
        role_ref: Option<RoleRef>,
    }

    // serde also accepts a list for a struct, so a JSON patch could otherwise state any role.
    let binding = serde_json::from_slice(binding).ok().filter(Value::is_object)?;
    Binding::deserialize(binding).ok()?.role_ref
}

/// Returns what else must be granted for a write that passes permissions on. The API server would let it pass on all
/// those of the group, including those of earlier revisions.
fn escalation<'a>(request: Attributes<'a>, role: Option<&'a RoleRef>) -> Option<Attributes<'a>> {
    let role_name = role.map_or("", |role| &role.name);
    let (verb, resource, name) = match (request.group, request.resource) {
        _ if !matches!(request.verb, "create" | "update" | "patch") => return None,
        (RBAC, "rolebindings") if role.is_some_and(|role| role.kind == "Role") => {
            ("bind", "roles", role_name)
        }
        (RBAC, "rolebindings" | "clusterrolebindings") => ("bind", "clusterroles", role_name),
        (RBAC, resource) => ("escalate", resource, request.name),
        ("orlop.dev", "plugins" | "pluginrevisions") => ("escalate", "plugins", request.name),
        ("orlop.dev", "policyexceptions") => ("escalate", "plugins", ""),
        _ => return None,
    };
    Some(Attributes { verb, resource, name, subresource: "", ..request })
}

#[async_trait]
impl ApiClient for PluginClient {
    fn prefers_watch_list(&self) -> bool {
        self.identities.host.prefers_watch_list()
    }

    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.identities.host.resources().await
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.impersonate(&["get"], at).await?.get(at).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let at = ResourceRef::new(gvr, &options.namespace, "");
        self.impersonate(&["list"], at).await?.list(gvr, options).await
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let at = ResourceRef::new(gvr, &options.namespace, "");
        self.impersonate(&["watch"], at).await?.watch(gvr, options).await
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.for_write(&["create"], at, &body).await?.create(at, body, options).await
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        match self.for_write(&["update"], at, &body).await?.update(at, body.clone(), options).await {
            Err(error) if self.has_lost_binding(&error, &["update"], at).await => {
                self.with_group(Some(&self.finalizers_group))?.update(at, body, options).await
            }
            result => result,
        }
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        let has_uid = || Object::from_json(body.clone()).is_ok_and(|object| !object.uid().is_empty());
        let may_create = patch == PatchType::Apply && at.subresource.is_empty() && !has_uid();

        let verbs: &[&str] = if may_create { &["patch", "create"] } else { &["patch"] };
        match self.for_write(verbs, at, &body).await?.patch(at, patch, body.clone(), options).await {
            Err(error) if self.has_lost_binding(&error, verbs, at).await => {
                self.with_group(Some(&self.finalizers_group))?.patch(at, patch, body, options).await
            }
            result => result,
        }
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        match self.impersonate(&["delete"], at).await?.delete(at, options).await {
            // The namespace controller deletes the object.
            Err(error) if self.has_lost_binding(&error, &["delete"], at).await => Ok(()),
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passing_permissions_on_needs_its_own_grant() {
        let needs = |verb, group, resource| {
            escalation(Attributes { verb, group, resource, ..Attributes::default() }, None).map(|it| it.verb)
        };

        assert_eq!(needs("create", "rbac.authorization.k8s.io", "rolebindings"), Some("bind"));
        assert_eq!(needs("patch", "rbac.authorization.k8s.io", "roles"), Some("escalate"));
        assert_eq!(needs("delete", "rbac.authorization.k8s.io", "roles"), None);
        assert_eq!(needs("create", "", "secrets"), None);
    }

    #[test]
    fn a_json_patch_states_no_role() {
        assert_eq!(stated_role(br#"[{"op": "test", "kind": "Role", "name": "view"}]"#), None);
        assert_eq!(stated_role(br#"{"roleRef": {"kind": "Role", "name": "view"}}"#).unwrap().name, "view");
    }

    #[test]
    fn a_binding_needs_the_grant_for_its_role_and_not_for_its_own_name() {
        let request = Attributes {
            verb: "patch",
            group: RBAC,
            resource: "rolebindings",
            name: "view",
            ..Attributes::default()
        };
        let role = RoleRef { kind: "ClusterRole".into(), name: "admin".into(), ..RoleRef::default() };

        assert_eq!(
            escalation(request, Some(&role)).map(|it| (it.resource, it.name)),
            Some(("clusterroles", "admin"))
        );
        assert_eq!(escalation(request, None).map(|it| it.name), Some(""));
    }
}
