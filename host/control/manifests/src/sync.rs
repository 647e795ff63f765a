//! One pass over the directory: applies all manifests, then prunes.

use crate::directory::Contents;
use crate::inventory::{Inventory, ObjectId};
use crate::manifest::Manifest;
use orlop_apimachinery::json::pointer::text;
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, PatchType, Propagation, ResourceRef, WriteOptions,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const FIELD_MANAGER: &str = "orlop-manifests";
/// Names the file from which an object was created. Only objects with this annotation are pruned.
const SOURCE: &str = "orlop.dev/manifest";

/// Returns the errors, which are also published in the inventory.
pub(crate) async fn sync(client: &dyn ApiClient, master: &str, contents: &Arc<Contents>) -> Vec<String> {
    let contents = contents.clone();
    let parsed = tokio::task::spawn_blocking(move || contents.parse()).await;
    let (manifests, mut errors) = parsed.unwrap_or_else(|error| (Vec::new(), vec![error.to_string()]));
    let pass = async {
        let mut inventory = Inventory::open(client, master).await?;
        let resources = client.resources().await?;
        let targets = resolve(manifests, &resources, &mut errors);
        let wanted: BTreeSet<ObjectId> = targets.iter().map(|target| target.id.clone()).collect();
        inventory.add(&wanted).await?;
        for mut target in targets {
            if let Err(error) = apply(client, &mut target).await {
                let (Manifest { file, line, .. }, ObjectId(_, kind, _, name)) =
                    (&target.manifest, &target.id);
                errors.push(format!("{file}: line {line}: {kind} {name}: {}", describe(&target.id, &error)));
            }
        }
        if errors.is_empty() {
            let mut listed = wanted.clone();
            for id in &(&inventory.own() - &wanted) - &inventory.of_other_masters() {
                if let Err(error) = prune(client, &resources, &id).await {
                    errors.push(format!("cannot delete {} {}: {error}", id.1, id.3));
                    listed.insert(id);
                }
            }
            inventory.replace(&listed).await?;
        }
        inventory.set_errors(&errors).await
    };
    if let Err(error) = pass.await {
        errors.push(format!("cannot update the ConfigMap kube-system/orlop-manifests: {error}"));
    }
    errors
}

/// The API server's message about a Secret can quote its data.
fn describe(ObjectId(group, kind, ..): &ObjectId, error: &ApiError) -> String {
    match error {
        ApiError::Status(status) if group.is_empty() && kind == "Secret" && !error.is_not_found() => {
            format!(
                "rejected with status {}; `kubectl apply --server-side --dry-run=server` shows why",
                status.code
            )
        }
        error => error.to_string(),
    }
}

/// A manifest of a type that the cluster serves.
struct Target<'a> {
    manifest: Manifest,
    resource: &'a ApiResource,
    id: ObjectId,
}

/// Finds the resource of each manifest, and puts those first that others depend on.
fn resolve<'a>(
    manifests: Vec<Manifest>,
    resources: &'a [ApiResource],
    errors: &mut Vec<String>,
) -> Vec<Target<'a>> {
    let (mut targets, mut files) = (Vec::new(), BTreeMap::new());
    for manifest in manifests {
        let Manifest { file, line, gvk, object } = &manifest;
        let Some(resource) = resources.iter().find(|resource| resource.gvk == *gvk) else {
            let (kind, version) = (&gvk.kind, gvk.api_version());
            errors.push(format!(
                "{file}: line {line}: {kind} is not served in {version}; check the name, or add its CRD"
            ));
            continue;
        };
        let namespace = match text(object, "/metadata/namespace") {
            _ if !resource.namespaced => "",
            "" => "default",
            given => given,
        };
        let name = text(object, "/metadata/name");
        let id = ObjectId(gvk.group.to_string(), gvk.kind.to_string(), namespace.to_owned(), name.to_owned());
        match files.insert(id.clone(), file.clone()) {
            Some(other) => {
                errors.push(format!("{file}: line {line}: {} {name} is also in {other}", gvk.kind))
            }
            None => targets.push(Target { manifest, resource, id }),
        }
    }
    targets.sort_by_key(|target| !matches!(&*target.id.1, "Namespace" | "CustomResourceDefinition"));
    targets
}

async fn apply(client: &dyn ApiClient, target: &mut Target<'_>) -> Result<(), ApiError> {
    let Target { manifest, resource, id: ObjectId(_, _, namespace, name) } = target;
    let at = ResourceRef::new(&resource.gvr, namespace, name);
    let is_own = match client.get(at).await {
        Err(error) if error.is_not_found() => true,
        existing => existing?.to_value()["metadata"]["annotations"][SOURCE].is_string(),
    };
    if is_own {
        manifest.object["metadata"]["annotations"][SOURCE] = manifest.file.as_str().into();
    }
    let options = WriteOptions { field_manager: FIELD_MANAGER.to_owned(), force: true, dry_run: false };
    client.patch(at, PatchType::Apply, manifest.object.to_string().into(), &options).await.map(drop)
}

async fn prune(client: &dyn ApiClient, resources: &[ApiResource], id: &ObjectId) -> Result<(), ApiError> {
    let ObjectId(group, kind, namespace, name) = id;
    let is_it = |it: &&ApiResource| it.preferred && it.gvk.group == **group && it.gvk.kind == **kind;
    // The objects of a type are deleted with its CRD.
    let Some(resource) = resources.iter().find(is_it) else { return Ok(()) };
    let at = ResourceRef::new(&resource.gvr, namespace, name);
    let deleted = async {
        let object = client.get(at).await?;
        if object.to_value()["metadata"]["annotations"][SOURCE].is_string() {
            let (uid, propagation) = (object.meta().uid.to_string(), Some(Propagation::Background));
            client.delete(at, &DeleteOptions { uid, propagation, ..DeleteOptions::default() }).await?;
            tracing::info!(kind, namespace, name, "deleted an object whose manifest is gone");
        }
        Ok(())
    };
    deleted.await.or_else(|error: ApiError| if error.is_not_found() { Ok(()) } else { Err(error) })
}
