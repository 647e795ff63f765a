//! One pass over the directory: applies all manifests, then prunes.

use crate::directory::{Contents, Versions};
use crate::inventory::{Inventory, InventoryError, ObjectId, Sources};
use crate::manifest::{FIELD_MANAGER, Manifest, SOURCE};
use crate::prune::{PruneError, Pruner, Remaining};
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{ApiClient, ApiError, ApiResource, DynamicApi};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error("cannot list the cluster's API resources")]
    Discovery(#[source] ApiError),
    #[error(transparent)]
    Inventory(#[from] InventoryError),
    #[error(transparent)]
    Prune(#[from] PruneError),
}

/// The result of a pass. The messages are also published in the inventory.
#[derive(Default)]
pub(crate) struct Outcome {
    /// The objects of the directory, if all were applied.
    pub(crate) applied: Option<Sources>,
    pub(crate) errors: Vec<String>,
    pub(crate) kept: Vec<String>,
}

/// Only prunes if `applied` is set, by an earlier pass over the same contents.
pub(crate) async fn sync(
    client: &dyn ApiClient,
    master: &str,
    contents: &Arc<Contents>,
    versions: &mut Versions,
    applied: Option<Sources>,
) -> Outcome {
    let mut outcome = Outcome { applied, ..Outcome::default() };
    let published = async {
        let mut inventory = Inventory::open(client, master).await?;
        let mut pass = Pass { client, contents, versions, inventory: &mut inventory, outcome: &mut outcome };
        if let Err(error) = pass.run().await {
            outcome.errors.push(ErrorChain(&error).to_string());
        }
        inventory.report(&outcome.errors, &outcome.kept).await
    };

    if let Err(error) = published.await {
        outcome.errors.push(ErrorChain(&error).to_string());
    }
    outcome
}

struct Pass<'a, 'i> {
    client: &'a dyn ApiClient,
    contents: &'a Arc<Contents>,
    versions: &'a mut Versions,
    inventory: &'a mut Inventory<'i>,
    outcome: &'a mut Outcome,
}

impl Pass<'_, '_> {
    async fn run(&mut self) -> Result<(), SyncError> {
        let resources = self.client.resources().await.map_err(SyncError::Discovery)?;
        if self.outcome.applied.is_none() {
            self.apply_all(&resources).await?;
        }
        let Some(wanted) = &self.outcome.applied else { return Ok(()) };

        let mut listed = self.inventory.of_other_masters()?;
        listed.extend(wanted.keys().cloned());
        let mut removed = self.inventory.own()?;
        removed.retain(|id, _| !listed.contains(id));

        let pruner = Pruner { client: self.client, resources: &resources, contents: self.contents };
        let Remaining { kept, failed } = pruner.prune(&removed, listed).await?;
        self.outcome.kept.extend(kept.iter().map(|(id, reason)| format!("{id} is kept: it {reason}")));
        self.outcome.errors.extend(failed.iter().map(|(id, error)| format!("cannot delete {id}: {error}")));

        removed.retain(|id, _| kept.contains_key(id) || failed.contains_key(id));
        Ok(self.inventory.replace(wanted, removed).await?)
    }

    async fn apply_all(&mut self, resources: &[ApiResource]) -> Result<(), InventoryError> {
        let contents = self.contents.clone();
        let mut versions = self.versions.clone();
        let parsing = tokio::task::spawn_blocking(move || (contents.parse(&mut versions), versions));
        let (manifests, mut errors) = match parsing.await {
            Ok((parsed, versions)) => {
                *self.versions = versions;
                parsed
            }
            Err(error) => (Vec::new(), vec![error.to_string()]),
        };

        let targets = resolve(manifests, resources, &mut errors);
        let wanted =
            targets.iter().map(|it| (it.id.clone(), self.contents.source(&it.manifest.file))).collect();
        self.inventory.add(&wanted).await?;

        for mut target in targets {
            let problem = match apply(self.client, &mut target).await {
                Ok(object) if object.is_being_deleted() => {
                    "it is being deleted, and will then be created again; save its data now".to_owned()
                }
                Ok(_) => continue,
                Err(error) => describe(&target.id, &error),
            };
            let Manifest { file, line, .. } = &target.manifest;
            errors.push(format!("{file}: line {line}: {}: {problem}", target.id));
        }

        self.outcome.applied = errors.is_empty().then_some(wanted);
        self.outcome.errors = errors;
        Ok(())
    }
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

async fn apply(client: &dyn ApiClient, target: &mut Target<'_>) -> Result<Arc<Object>, ApiError> {
    let Target { manifest, resource, id: ObjectId(_, _, namespace, name) } = target;
    let api = DynamicApi::dynamic(client, &resource.gvr, namespace).with_field_manager(FIELD_MANAGER);

    // An object that existed before its manifest is not marked, so it is never pruned.
    let is_own = api.get_opt(name).await?.is_none_or(|existing| existing.annotation(SOURCE).is_some());
    if is_own {
        manifest.object["metadata"]["annotations"][SOURCE] = manifest.file.as_str().into();
    }
    api.apply(name, &manifest.object).await
}
