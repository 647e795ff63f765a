//! Authorizes the parts of a ResourceClaim's status separately: the allocation and reservations for schedulers, and the
//! statuses of devices for their drivers.
//!
//! Source: `pkg/registry/resource/utils.go`.

use super::GROUP;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::field::{self, Path};
use orlop_apimachinery::json::path::{list, text};
use orlop_apimachinery::user::{GROUP_MASTERS, SERVICE_ACCOUNT_PREFIX};
use orlop_apimachinery::{Status, UserInfo};
use orlop_auth::authz::{Attributes, Authorizer, Decision, forbidden};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashSet};

const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

/// Whether a request needs [`authorize`].
pub(crate) fn applies(user: &UserInfo, target: &Target<'_>) -> bool {
    target.row.gvr.group == GROUP && target.subresource_name() == "status" && !user.in_group(GROUP_MASTERS)
}

/// Checks the permissions for a change of status from `old` to `new`.
///
/// # Errors
/// 422 with the missing permission, as upstream.
pub(crate) async fn authorize(
    authorizer: &dyn Authorizer,
    user: &UserInfo,
    target: &Target<'_>,
    query: &WriteQuery,
    new: &Value,
    old: &Value,
) -> Result<(), Status> {
    let verb = if query.patch_bytes > 0 { "patch" } else { "update" };
    let on = |subresource| Attributes {
        verb,
        group: GROUP,
        version: "v1",
        resource: "resourceclaims",
        subresource,
        ..Attributes::default()
    };
    let reject = |path: &str, reason: String| {
        Err(Status::invalid(
            GROUP,
            &target.row.kind,
            target.name,
            vec![field::forbidden(&Path::new(path), &reason)],
        ))
    };
    if (new["allocation"] != old["allocation"] || list(new, &["reservedFor"]) != list(old, &["reservedFor"]))
        && let Some(denial) = denial(authorizer, user, &[on("binding")]).await
    {
        let needed = format!(r#"resource="resourceclaims/binding", verb="{verb}" permission: {denial}"#);
        return reject(
            "status.allocation",
            format!("changing status.allocation or status.reservedFor requires {needed}"),
        );
    }
    let associated = runs_on_allocated_node(user, &new["allocation"]).then_some("associated-node");
    let verbs: Vec<_> =
        associated.into_iter().chain(["arbitrary-node"]).map(|scope| format!("{scope}:{verb}")).collect();
    for name in changed_drivers(new, old) {
        let any: Vec<_> = verbs
            .iter()
            .map(|verb| Attributes { verb, namespace: target.namespace, name, ..on("driver") })
            .collect();
        if let Some(denial) = denial(authorizer, user, &any).await {
            let needed = format!(
                r#"resource="resourceclaims/driver", verb="[{}]" permission: {denial}"#,
                verbs.join(" ")
            );
            return reject("status.devices", format!("changing status.devices requires {needed}"));
        }
    }
    Ok(())
}

/// Returns the first denial, unless one of the alternatives is allowed.
async fn denial(authorizer: &dyn Authorizer, user: &UserInfo, any: &[Attributes<'_>]) -> Option<String> {
    let mut first = None;
    for attributes in any {
        match authorizer.authorize(user, attributes).await {
            Decision::Allow(_) => return None,
            Decision::Deny(reason) | Decision::NoOpinion(reason) => {
                first.get_or_insert_with(|| forbidden(user, attributes, &reason).message);
            }
        }
    }
    first
}

/// Returns the drivers of allocated devices whose statuses differ. Validation rejects the statuses of other devices.
fn changed_drivers<'a>(new: &'a Value, old: &'a Value) -> BTreeSet<&'a str> {
    let driver = |device: &'a Value| text(device, &["driver"]);
    let allocated: BTreeSet<_> =
        list(new, &["allocation", "devices", "results"]).iter().map(driver).collect();
    let [new, old] = [new, old].map(|status| list(status, &["devices"]).iter().collect::<HashSet<_>>());
    new.symmetric_difference(&old).copied().map(driver).filter(|name| allocated.contains(name)).collect()
}

/// Whether the user is a ServiceAccount whose token is bound to the only node that the allocation selects.
fn runs_on_allocated_node(user: &UserInfo, allocation: &Value) -> bool {
    let Some([node]) = user.extra.get(NODE_NAME).map(Vec::as_slice) else { return false };
    let only_node = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    user.name.starts_with(SERVICE_ACCOUNT_PREFIX)
        && allocation["nodeSelector"]["nodeSelectorTerms"] == only_node
}
