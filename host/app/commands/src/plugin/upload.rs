//! Uploads the chunks of modules, dependencies and interpreters. Chunks that the cluster has are skipped, so an interrupted upload resumes.

use super::api::{FIELD_MANAGER, api, field, items};
use super::promotion::Support;
use super::spec::ResolvedSource;
use anyhow::{Context, Result, bail, ensure};
use futures::TryStreamExt;
use kube::api::{
    Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
    ResourceExt,
};
use orlop_apimachinery::node_network::CONTROL_PLANE;
use orlop_plugin_set::chunks::{CHUNKS, Chunk, UNUSED};
use orlop_plugin_set::object::PLUGINS;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const CONCURRENT_UPLOADS: usize = 4;

/// Returns the number of chunks that it has created.
pub(super) async fn upload(client: kube::Client, chunks: &[Chunk]) -> Result<usize> {
    let api = api(client, "PluginChunk", &CHUNKS.resource);
    let uploads: Vec<_> = chunks.iter().map(|chunk| Ok(upload_one(&api, chunk))).collect();

    let created =
        futures::stream::iter(uploads).try_buffer_unordered(CONCURRENT_UPLOADS).try_collect::<Vec<_>>();
    let created = created.await.context("cannot upload the module")?;
    Ok(created.into_iter().filter(|is_created| *is_created).count())
}

/// Uploads the interpreter of a program, and returns whether the cluster lacked it.
pub(super) async fn interpreter(client: &kube::Client, located: &ResolvedSource) -> Result<bool> {
    let Some(interpreter) = &located.interpreter else { return Ok(false) };
    match upload(client.clone(), &interpreter.chunks).await {
        // The cluster may have it anyway. If not, the plugin's status says so.
        Err(error) if matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == 403) => {
            Ok(false)
        }
        created => Ok(created? > 0),
    }
}

/// Whether all masters know `spec.source.program`. They are those that know `spec.shadowDigest`.
pub(super) async fn supports_programs(
    plugins: &Api<DynamicObject>,
    current: Option<&DynamicObject>,
) -> Result<bool> {
    let has_reports = |plugin: &DynamicObject| !items(plugin, "/status/masters").is_empty();
    let reported = match current.filter(|plugin| has_reports(plugin)) {
        Some(plugin) => vec![plugin.clone()],
        None => match plugins.list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 403 => Vec::new(),
            all => all.context("cannot list the cluster's plugins")?.items,
        },
    };
    if reported.iter().any(has_reports) {
        return Ok(Support::of(&reported) == Support::All);
    }

    // Every user may read the schema.
    let request =
        http::Request::get(format!("/openapi/v3/apis/{}", PLUGINS.api_version())).body(Vec::new())?;
    let document: Value =
        plugins.clone().into_client().request(request).await.context("cannot read the schema of Plugins")?;
    Ok(declares_program(&document))
}

fn declares_program(schema: &Value) -> bool {
    let has_field = |name| schema["properties"][name].is_object();
    (has_field("program") && has_field("inline"))
        || schema.as_object().is_some_and(|members| members.values().any(declares_program))
}

async fn upload_one(api: &Api<DynamicObject>, chunk: &Chunk) -> Result<bool> {
    match reuse(api, &chunk.name).await {
        Ok(()) => return Ok(false),
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        Err(error) => return Err(error.into()),
    }

    let parameters = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
    match api.create(&parameters, &serde_json::from_value(chunk.to_object())?).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
        Err(kube::Error::Api(status)) if status.code == 404 => {
            bail!("this cluster cannot store a module of that size; upgrade it, or use --at or --image")
        }
        Err(error) => Err(error.into()),
    }
}

/// Keeps an existing chunk from being collected.
async fn reuse(api: &Api<DynamicObject>, name: &str) -> kube::Result<()> {
    if api.get_metadata(name).await?.labels().contains_key(UNUSED) {
        let patch = Patch::Merge(json!({ "metadata": { "labels": { UNUSED: null } } }));
        api.patch_metadata(name, &PatchParams::default(), &patch).await?;
    }
    Ok(())
}

/// Fails during an upgrade, unless the user cannot list nodes. An older master could not load the plugin, and would
/// reject the requests of an admission plugin.
pub(super) async fn ensure_one_version(client: kube::Client) -> Result<()> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Node"));
    let nodes = Api::<DynamicObject>::all_with(client, &resource);
    let masters = match nodes.list(&ListParams::default().labels(CONTROL_PLANE)).await {
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok(()),
        masters => masters.context("cannot list the masters")?,
    };

    let versions = masters.iter().map(|master| field(master, "/status/nodeInfo/kubeletVersion"));
    let versions: BTreeSet<_> =
        versions.filter_map(|it| Some(it.split_once("+orlop-")?.1.to_owned())).collect();
    ensure!(
        versions.len() <= 1 || !versions.iter().any(|version| version.starts_with("0.2.")),
        "the masters run different releases ({}); finish the upgrade before you use a large module, --namespaces or --audit",
        Vec::from_iter(versions).join(", ")
    );
    Ok(())
}
