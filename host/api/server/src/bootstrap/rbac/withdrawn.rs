//! Takes back what release 0.4.0 granted to the identities of Kubernetes' components.
//!
//! This runs at every start, because a master of that release grants it again whenever it starts.

use super::{AUTOUPDATE, row};
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_auth::authz::GROUP;
use orlop_registry::Row;
use orlop_rest::controller::ControllerContext;
use serde_json::{Value, json};

/// Returns the names of the ServiceAccounts that have a default role `system:controller:*`.
pub(super) fn controller_accounts(defaults: &[(&'static Row, Value)]) -> Vec<String> {
    let names = defaults.iter().map(|(_, object)| metadata::text(object, "name"));
    names.filter_map(|name| name.strip_prefix("system:controller:")).map(str::to_owned).collect()
}

pub(super) async fn remove(
    ctx: &ControllerContext,
    cx: &RequestCx,
    accounts: &[String],
) -> Result<(), Status> {
    let bindings = row(GROUP, "v1", "clusterrolebindings")?;
    edit(ctx, cx, bindings, "system:orlop:controllers", |binding| {
        remove_subjects(binding, |subject| {
            subject["kind"] == "ServiceAccount"
                && subject["namespace"] == "kube-system"
                && accounts.iter().any(|account| subject["name"] == *account)
        });
    })
    .await?;

    // Orlop's scheduler has this name too, but it is in `system:masters`.
    edit(ctx, cx, bindings, "system:orlop:batch-scheduler", |binding| {
        remove_subjects(binding, |subject| subject["name"] == "system:kube-scheduler");
    })
    .await?;

    edit(ctx, cx, row(GROUP, "v1", "clusterroles")?, "system:kube-scheduler", |role| {
        for rule in role.get_mut("rules").and_then(Value::as_array_mut).into_iter().flatten() {
            if rule["resources"] == json!(["leases"]) && rule["resourceNames"].is_null() {
                rule["verbs"] = json!(["create"]);
            }
        }
    })
    .await
}

fn remove_subjects(binding: &mut Value, is_withdrawn: impl Fn(&Value) -> bool) {
    if let Some(subjects) = binding.get_mut("subjects").and_then(Value::as_array_mut) {
        subjects.retain(|subject| !is_withdrawn(subject));
    }
}

/// Changes a cluster-scoped object, if it exists and allows automatic updates.
async fn edit(
    ctx: &ControllerContext,
    cx: &RequestCx,
    row: &'static Row,
    name: &str,
    change: impl Fn(&mut Value) + Send + Sync,
) -> Result<(), Status> {
    let changed = |old: &Value| {
        let mut new = old.clone();
        if old["metadata"]["annotations"][AUTOUPDATE] == "true" {
            change(&mut new);
        }
        new
    };

    let target = Target { row, namespace: "", name, subresource: None };
    let stored = ctx.cache.require(row)?.get(&target.key()).map(|entry| entry.object().to_value());
    if stored.is_none_or(|stored| changed(&stored) == stored) {
        return Ok(());
    }

    let transform = |old: Option<&Value>| {
        let mut object = old.map(changed).unwrap_or_default();
        metadata::of(&mut object)?.remove("resourceVersion");
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    ctx.writer.update(cx, &target, Part::Main, false, &WriteQuery::default(), &transform).await.map(drop)
}
