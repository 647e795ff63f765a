//! Puts the `objects` and the `context` of a test into its cluster, where the chain looks them up.

use super::input::{AdmissionInput, GivenRequest};
use crate::golden::InputError;
use crate::golden::definitions::ForeignResources;
use crate::golden::objects::Objects;
use crate::head::{Head, Metadata};
use crate::resources::Resources;
use crate::test_cluster::TestCluster;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::patch::merge_patch;
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::Manifest;
use orlop_plugin::manifest::admission::ContextObject;
use serde_json::{Value, json};

#[derive(PartialEq)]
pub(super) struct Stored {
    gvr: Gvr,
    object: Value,
}

/// Creates the plugin's CRDs, and one without a schema for any other custom resource that it reads.
pub(super) async fn define(
    cluster: &TestCluster,
    manifest: &Manifest,
    input: &AdmissionInput,
) -> Result<Resources, InputError> {
    let mut foreign = ForeignResources::default();
    for context in contexts(manifest) {
        let gvr = Gvr::from_api_version(&context.api_version, &context.resource);
        let mut given = input.requests.iter().flat_map(|request| given_context(request, context));
        let kind = given.next().map(|object| Head::of(object).kind);
        let namespace = if context.cluster_scoped { "" } else { "default" };
        foreign.note_object(manifest, &gvr, &json!({ "kind": kind, "metadata": { "namespace": namespace } }));
    }

    for read in manifest.queries.iter().flat_map(|queries| &queries.reads) {
        // Without objects it counts as cluster-scoped, so that a get finds nothing with or without a namespace.
        let gvr = Gvr::from_api_version(&read.api_version, &read.resource);
        foreign.note_object(manifest, &gvr, &json!({}));

        let key = format!("{}/{}", read.api_version, read.resource);
        let scopes = input.objects.iter().chain(input.requests.iter().flat_map(|request| &request.objects));
        for object in scopes.filter_map(|objects| objects.by_resource.get(&key)).flatten() {
            foreign.note_object(manifest, &gvr, object);
        }
    }

    let crds = foreign.crds(manifest);
    cluster.define(&crds).await?;
    Ok(Resources::with(&crds))
}

fn contexts(manifest: &Manifest) -> impl Iterator<Item = &ContextObject> {
    manifest.admission.iter().flat_map(|section| &section.context)
}

fn given_context<'a>(request: &'a GivenRequest, context: &ContextObject) -> &'a [Value] {
    match request.context.get(&context.name) {
        None | Some(Value::Null) => &[],
        Some(Value::Array(objects)) => objects,
        Some(object) => std::slice::from_ref(object),
    }
}

/// Returns the objects that exist during a request. A later one replaces an earlier one of the same name.
pub(super) fn wanted(
    manifest: &Manifest,
    input: &AdmissionInput,
    given: &GivenRequest,
    request: &AdmissionRequest,
) -> Vec<Stored> {
    let objects = input.objects.iter().chain(&given.objects).flat_map(Objects::iter);
    let mut wanted: Vec<_> = objects.map(|(gvr, object)| Stored { gvr, object: object.clone() }).collect();

    // A test names the context that an object belongs to, so the object needs no name or namespace of its own.
    for context in contexts(manifest) {
        let subject = request.object.as_ref().unwrap_or(&Value::Null);
        let looked_up =
            context.resolve(&request.namespace, &request.name, subject).filter(|name| !name.is_empty());
        let namespace = if request.gvr.resource == "namespaces" { &request.name } else { &request.namespace };

        for (position, object) in given_context(given, context).iter().enumerate() {
            let own_name = Some(Metadata::of(object).name.to_owned()).filter(|name| !name.is_empty());
            let name = looked_up.clone().or(own_name).unwrap_or_else(|| format!("item-{position:04}"));
            let metadata = if context.cluster_scoped {
                json!({ "name": name })
            } else {
                json!({ "name": name, "namespace": namespace })
            };

            let mut object = object.clone();
            merge_patch(&mut object, &json!({ "metadata": metadata }));
            wanted
                .push(Stored { gvr: Gvr::from_api_version(&context.api_version, &context.resource), object });
        }
    }
    wanted
}

/// Replaces the `current` objects of the cluster.
pub(super) async fn replace(
    cluster: &TestCluster,
    resources: &Resources,
    current: &mut Vec<Stored>,
    mut wanted: Vec<Stored>,
) -> Result<(), InputError> {
    // The plugin cannot read a resource that is not defined.
    wanted.retain(|Stored { gvr, .. }| resources.find(&gvr.api_version(), &gvr.resource).is_some());
    if *current == wanted {
        return Ok(());
    }

    for Stored { gvr, object } in current.iter() {
        let is_namespaced =
            resources.find(&gvr.api_version(), &gvr.resource).is_some_and(|row| row.namespaced);
        let metadata = Metadata::of(object);
        let namespace = if is_namespaced { metadata.namespace_or("default") } else { "" };
        cluster.remove(gvr, namespace, metadata.name).await?;
    }

    for Stored { gvr, object } in &wanted {
        cluster.store(gvr, object).await?;
    }
    *current = wanted;
    Ok(())
}
