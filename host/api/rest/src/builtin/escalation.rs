//! Prevents privilege escalation through writes to roles, bindings, plugins with grants, and exceptions from policies.
//!
//! Source: `pkg/registry/rbac/*/policybased`, `pkg/registry/rbac/escalation_check.go`. Users who may `escalate` or
//! `bind` a role pass the check, and so does `system:masters`.

use super::plugin_grants::{Author, PluginWrite, namespaces};
use super::policy_exceptions::ExceptionWrite;
use async_trait::async_trait;
use orlop_admission::context::RequestCx;
use orlop_admission::offload::offload_in_place;
use orlop_admission::target::Target;
use orlop_apimachinery::user::GROUP_MASTERS;
use orlop_apimachinery::{Gvr, Status, field};
use orlop_auth::authz::{
    Attributes, Authorizer, Decision, GROUP, Rbac, RoleRef, Rule, describe, missing_within_limits,
};
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_registry::{Guard, find};
use orlop_types::resources::PLUGIN_REVISIONS;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// Checks writes that could give their author more permissions.
pub(crate) struct Guards {
    pub cache: Arc<WatchCache>,
    pub authorizer: Arc<dyn Authorizer>,
    pub rbac: Arc<Rbac>,
}

impl Guards {
    /// Allows admin access to devices only for claims in namespaces that an administrator has labeled.
    async fn guard_admin_access(
        &self,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        const LABEL: &str = "resource.kubernetes.io/admin-access";
        let asked = |object: &Value, path: &str| {
            let list = orlop_registry::at_dotted(object, path)?.as_array()?;
            let at = list.iter().position(|one| one.get("exactly").unwrap_or(one)["adminAccess"] == true)?;
            Some(field::Path::new(path).index(at).child("adminAccess"))
        };
        // Each allocation is checked too, so that removing the label also affects existing claims.
        let added =
            ["spec.devices.requests", "spec.spec.devices.requests", "status.allocation.devices.results"]
                .into_iter()
                .find_map(|path| asked(new, path).filter(|_| old.and_then(|old| asked(old, path)).is_none()));
        let Some(path) = added else { return Ok(()) };
        let namespaces =
            orlop_registry::find("", "v1", "namespaces").ok_or_else(orlop_cacher::status::no_such_path)?;
        if self
            .cache
            .read_from_store(namespaces, "", target.namespace)
            .await?
            .is_some_and(|own| own.object().label(LABEL) == Some("true"))
        {
            return Ok(());
        }
        let why =
            format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
        Err(Status::invalid(
            &target.row.gvr.group,
            &target.row.kind,
            target.name,
            vec![field::forbidden(&path, &why)],
        ))
    }

    /// Rejects a write that grants permissions that its author does not hold.
    ///
    /// # Errors
    /// 403 with the missing permissions. 404 if the role of a binding or the pinned revision of a plugin does not
    /// exist.
    pub(crate) async fn guard(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let guard = target.row.strategy.guard();
        if guard == Guard::CertificateRequest {
            return self.guard_certificate(cx, target, new, old).await;
        }
        if guard == Guard::AdminAccess {
            return self.guard_admin_access(target, new, old).await;
        }
        if guard == Guard::Grants
            && old.is_none_or(|old| old["spec"]["namespaces"] != new["spec"]["namespaces"])
        {
            namespaces(new)?;
        }
        if guard == Guard::None || cx.user.in_group(GROUP_MASTERS) {
            return Ok(());
        }
        if guard == Guard::Grants {
            let name = orlop_admission::metadata::text(new, "name");
            let author = RbacAuthor { guards: self, cx, target, name };
            return PluginWrite { author: &author, gvr: &target.row.gvr, name, new, old }.check().await;
        }
        if guard == Guard::Exception {
            let name = orlop_admission::metadata::text(new, "name");
            let author = RbacAuthor { guards: self, cx, target, name };
            return ExceptionWrite { author: &author, gvr: &target.row.gvr, name, new, old }.check().await;
        }
        // A label can aggregate a role into another. Garbage collection changes only owner references and finalizers.
        let guarded: &[&str] = match guard {
            Guard::Role => &["/rules", "/aggregationRule", "/metadata/labels", "/metadata/annotations"],
            _ => &["/roleRef", "/subjects", "/metadata/labels", "/metadata/annotations"],
        };
        if old.is_some_and(|old| guarded.iter().all(|field| old.pointer(field) == new.pointer(field))) {
            return Ok(());
        }
        let name = orlop_admission::metadata::text(new, "name");
        let wanted = match guard {
            Guard::Role => {
                if self.may(cx, "escalate", &target.row.gvr.resource, target.namespace, name).await {
                    return Ok(());
                }
                let aggregates = |o: &Value| o.get("aggregationRule").is_some_and(Value::is_object);
                if aggregates(new) || old.is_some_and(aggregates) {
                    self.must_hold(
                        cx,
                        target,
                        name,
                        &everything(),
                        "must have cluster-admin privileges to use the aggregationRule: ",
                    )?;
                }
                Option::deserialize(&new["rules"])
                    .map_err(|error| Status::bad_request(format!("invalid rules in {name}: {error}")))?
                    .unwrap_or_default()
            }
            _ => {
                let role = new.get("roleRef").and_then(|r| RoleRef::deserialize(r).ok());
                let role = role.ok_or_else(|| Status::bad_request("roleRef is missing"))?;
                let (resource, namespace) =
                    if role.kind == "Role" { ("roles", target.namespace) } else { ("clusterroles", "") };
                // The `bind` permission is checked in the binding's namespace.
                if self.may(cx, "bind", resource, target.namespace, &role.name).await {
                    return Ok(());
                }
                let mut rules = self.rbac.role(&role, namespace);
                if rules.is_none() {
                    // The role may have just been created through another server.
                    self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
                    rules = self.rbac.role(&role, namespace);
                }
                rules.ok_or_else(|| Status::not_found(&Gvr::new(GROUP, "v1", resource), &role.name))?.to_vec()
            }
        };
        self.must_hold(cx, target, name, &wanted, "")
    }

    async fn may(&self, cx: &RequestCx, verb: &str, resource: &str, namespace: &str, name: &str) -> bool {
        let attributes = Attributes {
            verb,
            group: GROUP,
            version: "v1",
            resource,
            namespace,
            name,
            ..Attributes::default()
        };
        matches!(self.authorizer.authorize(&cx.user, &attributes).await, Decision::Allow(_))
    }

    fn must_hold(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        name: &str,
        wanted: &[Rule],
        intro: &str,
    ) -> Result<(), Status> {
        let (held, absent) = self.rbac.rules(&cx.user, target.namespace);
        let missing = offload_in_place(usize::MAX, || missing_within_limits(&held, wanted));
        let lacking = Vec::from_iter(missing.parts);
        if lacking.is_empty() && missing.is_incomplete {
            let why = "the rules have too many combinations to compare with the user's own permissions; split the role, \
                       or ask for the escalate or bind permission";
            return Err(Status::forbidden(&target.row.gvr, name, why));
        }
        if lacking.is_empty() {
            return Ok(());
        }
        let groups: Vec<String> = cx.user.groups.iter().map(|g| format!("{g:?}")).collect();
        let mut why = format!(
            "{intro}user {:?} (groups=[{}]) is attempting to grant RBAC permissions not currently held:\n{}",
            cx.user.name,
            groups.join(" "),
            describe(&lacking)
        );
        if missing.is_incomplete {
            why.push_str("\nand possibly more");
        }
        if !absent.is_empty() {
            why.push_str(&format!("; resolution errors: [{}]", absent.join(", ")));
        }
        Err(Status::forbidden(&target.row.gvr, name, &why))
    }
}

/// The user who writes a plugin, according to this server's RBAC.
struct RbacAuthor<'a> {
    guards: &'a Guards,
    cx: &'a RequestCx,
    target: &'a Target<'a>,
    name: &'a str,
}

#[async_trait]
impl Author for RbacAuthor<'_> {
    async fn must_hold(&self, rules: &[Rule], namespace: &str) -> Result<(), Status> {
        let intro =
            if namespace.is_empty() { String::new() } else { format!("in namespace {namespace:?}, ") };
        self.guards.must_hold(self.cx, &Target { namespace, ..*self.target }, self.name, rules, &intro)
    }

    async fn may(&self, attributes: &Attributes<'_>) -> Result<bool, Status> {
        Ok(matches!(self.guards.authorizer.authorize(&self.cx.user, attributes).await, Decision::Allow(_)))
    }

    async fn revision(&self, name: &str) -> Result<Value, Status> {
        let absent = || Status::not_found(&PLUGIN_REVISIONS, name);
        let row = find("orlop.dev", "v1", "pluginrevisions").ok_or_else(absent)?;
        let found = self.guards.cache.read_from_store(row, "", name).await?.ok_or_else(absent)?;
        Ok(found.object().to_value())
    }

    async fn plugin(&self, name: &str) -> Result<Option<Value>, Status> {
        let row = find("orlop.dev", "v1", "plugins").ok_or_else(status::no_such_path)?;
        let found = self.guards.cache.read_from_store(row, "", name).await?;
        Ok(found.map(|found| found.object().to_value()))
    }
}

/// Returns all permissions, because an aggregated role may come to hold any of them.
fn everything() -> [Rule; 2] {
    let all = || vec!["*".to_owned()];
    [
        Rule { verbs: all(), api_groups: all(), resources: all(), ..Rule::default() },
        Rule { verbs: all(), non_resource_urls: all(), ..Rule::default() },
    ]
}
