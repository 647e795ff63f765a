//! Prevents privilege escalation through writes to roles, bindings, and plugins with grants.
//!
//! Source: `pkg/registry/rbac/*/policybased`, `pkg/registry/rbac/escalation_check.go`. Users who may `escalate` or
//! `bind` a role pass the check, and so does `system:masters`.

use orlop_admission::context::RequestCx;
use orlop_admission::offload::offload_in_place;
use orlop_admission::target::Target;
use orlop_apimachinery::json::list;
use orlop_apimachinery::user::GROUP_MASTERS;
use orlop_apimachinery::{Gvr, Status, field, names};
use orlop_auth::authz::{
    Attributes, Authorizer, Decision, GROUP, Rbac, RoleRef, Rule, describe, missing_within_limits,
};
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_registry::{Guard, find};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// The default of a Plugin's `spec.revisionHistoryLimit`.
const DEFAULT_HISTORY: u64 = 10;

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
        if guard == Guard::Grants && old.is_some_and(|old| old["spec"] == new["spec"]) {
            self.guard_confinement(cx, target, new, old).await?;
        }
        // A label can aggregate a role into another. Garbage collection changes only owner references and finalizers.
        let guarded: &[&str] = match guard {
            Guard::Role => &["/rules", "/aggregationRule", "/metadata/labels", "/metadata/annotations"],
            Guard::Grants => &["/spec", "/metadata/annotations/orlop.dev~1module"],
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
            Guard::Grants => {
                if records_source_module(new) {
                    let why = "only system:masters may record a module as that of spec.source.file or spec.source.image";
                    return Err(Status::forbidden(&target.row.gvr, name, why));
                }
                self.guard_grants(cx, target, new, old).await?;
                return self.guard_confinement(cx, target, new, old).await;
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

    /// Checks the grants of a `Plugin` or `PluginRevision`, and those of the revisions that the write puts into effect.
    async fn guard_grants(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let name = orlop_admission::metadata::text(new, "name");
        let confined = namespaces(new)?;
        self.must_hold_in(cx, target, name, grants(new)?, confined.clone())?;

        if let Some(number) = pinned(target, new) {
            // A plugin that is rolled back gets the grants recorded in that revision.
            let revision = self.revision(&format!("{name}-{number}")).await?;
            self.must_hold_in(cx, target, name, grants(&revision)?, namespaces(&revision)?)?;
        }

        // The list also restricts the earlier revisions, which run if the new one is refused or fails.
        let Some(old) = old.filter(|old| adds_namespaces(old, confined.as_deref())) else { return Ok(()) };
        for field in ["activeRevision", "standbyRevision"] {
            let Some(number) = old["status"][field].as_u64() else { continue };
            let revision = self.revision(&format!("{name}-{number}")).await?;

            let mut reach = namespaces(&revision)?.or_else(|| confined.clone());
            if let (Some(reach), Some(confined)) = (&mut reach, &confined) {
                reach.retain(|namespace| confined.contains(namespace));
            }
            self.must_hold_in(cx, target, name, grants(&revision)?, reach)?;
        }
        Ok(())
    }

    /// Keeps the writer of a confined plugin from extending it. Grants do not bound that: an admission plugin needs none
    /// to change objects, and an endpoint needs none to use a Secret.
    async fn guard_confinement(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let Some(old) = old.filter(|old| old["spec"]["namespaces"].is_array()) else { return Ok(()) };

        let granted = list(&old["spec"]["endpoints"]);
        let finalizers = list(&old["metadata"]["finalizers"]);
        let history =
            |plugin: &Value| plugin["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(DEFAULT_HISTORY);

        let change = if adds_namespaces(old, namespaces(new)?.as_deref()) {
            "adding namespaces"
        } else if list(&new["spec"]["endpoints"]).iter().any(|endpoint| !granted.contains(endpoint)) {
            "adding or changing an endpoint"
        } else if history(new) > history(old).max(DEFAULT_HISTORY) {
            // Each revision can hold a module.
            "raising revisionHistoryLimit"
        } else if list(&new["metadata"]["finalizers"]).iter().any(|it| !finalizers.contains(it)) {
            // The plugin would keep running after an administrator has deleted it.
            "adding a finalizer"
        } else if self.pins_unconfined(target, new, old).await? {
            // It may be of a kind that cannot be confined.
            "pinning a revision from before its confinement"
        } else if new["status"] != old["status"] {
            // Masters reject the requests in `status.admission` until they run the revision that the status names.
            "writing its status"
        } else {
            return Ok(());
        };

        let gvr = &target.row.gvr;
        let attributes = Attributes {
            verb: "escalate",
            group: &gvr.group,
            version: &gvr.version,
            resource: &gvr.resource,
            name: target.name,
            ..Attributes::default()
        };
        if matches!(self.authorizer.authorize(&cx.user, &attributes).await, Decision::Allow(_)) {
            return Ok(());
        }

        let why = format!("the plugin is confined, so {change} needs the permission to escalate it");
        Err(Status::forbidden(gvr, target.name, &why))
    }

    async fn pins_unconfined(&self, target: &Target<'_>, new: &Value, old: &Value) -> Result<bool, Status> {
        let Some(number) = pinned(target, new).filter(|number| pinned(target, old) != Some(*number)) else {
            return Ok(false);
        };
        let revision = self.revision(&format!("{}-{number}", target.name)).await?;
        Ok(namespaces(&revision)?.is_none())
    }

    /// Checks a plugin's grants in each of the namespaces, or else in the whole cluster.
    fn must_hold_in(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        name: &str,
        wanted: Vec<Rule>,
        namespaces: Option<Vec<&str>>,
    ) -> Result<(), Status> {
        if wanted.is_empty() {
            return Ok(());
        }
        let Some(namespaces) = namespaces else { return self.must_hold(cx, target, name, &wanted, "") };

        // A rule that names this group installs the CRDs of a module, even if the plugin is confined.
        let (of_crds, wanted): (Vec<_>, Vec<_>) = wanted
            .into_iter()
            .partition(|rule| rule.api_groups.iter().any(|group| group == "apiextensions.k8s.io"));
        self.must_hold(cx, target, name, &of_crds, "")?;

        namespaces.into_iter().try_for_each(|namespace| {
            let intro = format!("in namespace {namespace:?}, ");
            self.must_hold(cx, &Target { namespace, ..*target }, name, &wanted, &intro)
        })
    }

    /// Returns the current state of the named `PluginRevision`.
    async fn revision(&self, name: &str) -> Result<Value, Status> {
        let absent = || Status::not_found(&Gvr::new("orlop.dev", "v1", "pluginrevisions"), name);
        let row = find("orlop.dev", "v1", "pluginrevisions").ok_or_else(absent)?;
        let found = self.cache.read_from_store(row, "", name).await?.ok_or_else(absent)?;
        Ok(found.object().to_value())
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

/// Parses `spec.grants`.
fn grants(object: &Value) -> Result<Vec<Rule>, Status> {
    let Some(grants) = object.pointer("/spec/grants").filter(|g| !g.is_null()) else { return Ok(Vec::new()) };
    Vec::deserialize(grants).map_err(|e| {
        Status::bad_request(format!("spec.grants must be a list of rules as in a ClusterRole: {e}"))
    })
}

/// Parses `spec.namespaces`. `None` means the whole cluster.
fn namespaces(object: &Value) -> Result<Option<Vec<&str>>, Status> {
    const MAX_NAMESPACES: usize = 256;

    let is_name = |name: &&str| names::dns1123_label(name).is_empty();
    match Option::<Vec<&str>>::deserialize(&object["spec"]["namespaces"]) {
        Ok(None) => Ok(None),
        Ok(Some(all)) if (1..=MAX_NAMESPACES).contains(&all.len()) && all.iter().all(is_name) => {
            Ok(Some(all))
        }
        _ => Err(Status::bad_request(format!(
            "spec.namespaces must list 1 to {MAX_NAMESPACES} namespaces; omit the field for all namespaces"
        ))),
    }
}

/// Whether `new` allows a namespace that the object `old` does not.
fn adds_namespaces(old: &Value, new: Option<&[&str]>) -> bool {
    let Some(old) = old["spec"]["namespaces"].as_array() else { return false };
    new.is_none_or(|new| new.iter().any(|namespace| !old.iter().any(|it| it == namespace)))
}

/// Returns the revision number that a `Plugin` is pinned to. In a `PluginRevision`, the same field is its own number.
fn pinned(target: &Target<'_>, object: &Value) -> Option<u64> {
    let is_plugin = target.row.gvr.resource == "plugins";
    object.pointer("/spec/revision").and_then(Value::as_u64).filter(|n| is_plugin && *n > 0)
}

/// Whether a `PluginRevision` records its module as the content of a file or an image. The module would inherit any
/// trust placed in that source.
fn records_source_module(object: &Value) -> bool {
    let has = |path: &str| object.pointer(path).and_then(Value::as_str).is_some_and(|text| !text.is_empty());
    has("/spec/module") && (has("/spec/source/file") || has("/spec/source/image"))
}

/// Returns all permissions, because an aggregated role may come to hold any of them.
fn everything() -> [Rule; 2] {
    let all = || vec!["*".to_owned()];
    [
        Rule { verbs: all(), api_groups: all(), resources: all(), ..Rule::default() },
        Rule { verbs: all(), non_resource_urls: all(), ..Rule::default() },
    ]
}
