//! `orlop plugin audit`: runs an admission plugin against the existing objects of a cluster.
//!
//! The plugin runs in this process, and sees only what the user may list. Nothing is written.

use super::api::{client, get, plugins};
use super::{Connection, Verdict, author, inspect, registry, spec};
use anyhow::{Context, Result, anyhow, bail};
use kube::api::{Api, ListParams};
use kube::core::{ApiResource, DynamicObject, GroupVersion};
use kube::discovery::{Discovery, Scope};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_plugin::manifest::admission::{AdmissionManifest, ContextObject};
use orlop_plugin_manager::object::{MAX_MODULE, PluginSpec, unpack_text};
use orlop_plugin_tools::golden;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

#[derive(clap::Args, Debug)]
pub(crate) struct AuditArgs {
    /// Module file, oci://REFERENCE, or the name of a Plugin object, whose configuration and selectors then apply
    plugin: String,
    /// Check only the objects in this namespace
    #[arg(long, short)]
    namespace: Option<String>,
    /// Plugin configuration as a JSON object
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// Objects by namespace and name.
type Objects = BTreeMap<String, BTreeMap<String, Value>>;

/// The result is negative if the plugin denies an object or fails.
pub(super) async fn audit(args: AuditArgs) -> Result<Verdict> {
    let (wasm, asked) = module(&args).await?;
    let (workbench, selection) = (author::workbench()?, asked.selection()?);
    let plugin = workbench.load(&wasm)?;
    let manifest = plugin.manifest().admission.as_ref().context("only admission plugins can be audited")?;
    let config = args.config.as_deref().map(spec::config).transpose()?.or(asked.config).unwrap_or_default();
    let open = || {
        workbench
            .open(&plugin, &config)
            .map_err(|failure| anyhow!("the plugin failed to start: {}", failure.message))
    };
    let mut guest = open()?;

    let (client, only) = (client(&args.connection).await?, args.namespace.as_deref());
    let mut context = Vec::new();
    for declared in &manifest.context {
        context.push((
            declared,
            all(
                &client,
                &declared.api_version,
                &declared.resource,
                only.filter(|_| !declared.cluster_scoped),
            )
            .await?,
        ));
    }
    let namespaces = match selection.has_namespaces() {
        true => all(&client, "v1", "namespaces", None).await?.remove("").unwrap_or_default(),
        false => BTreeMap::new(),
    };
    let mut counts = BTreeMap::<&str, usize>::new();
    for (resource, operation) in resources(&client, manifest, only.is_some()).await? {
        each(&client, &resource, only, &mut |namespace, name, object| {
            let home = if resource.kind == "Namespace" { name } else { namespace };
            if !selection.takes_object(Some(&object), None)
                || namespaces.get(home).is_some_and(|it| !selection.takes_namespace(it))
            {
                return Ok(());
            }
            let shown = context.iter().map(|(declared, all)| {
                Some((
                    declared.name.clone(),
                    look_up(declared, all, &resource.plural, (home, name), &object)?,
                ))
            });
            let Some(shown) = shown.collect::<Option<Map<_, _>>>() else { return Ok(()) };
            let request = json!({
                "operation": operation, "resource": resource.plural, "namespace": home, "dryRun": true,
                "object": object, "oldObject": (operation == "UPDATE").then_some(&object), "context": shown,
                "user": { "username": "orlop:audit", "groups": ["system:authenticated"] },
            });
            let (outcome, why) = finding(golden::admit(&mut guest, manifest, &request));
            *counts.entry(outcome).or_default() += 1;
            if outcome != "allowed" {
                writeln!(
                    std::io::stdout(),
                    "{outcome:8} {} {}: {why}",
                    resource.plural,
                    format!("{namespace}/{name}").trim_start_matches('/')
                )?;
            }
            if outcome == "failed" {
                guest = open()?;
            }
            Ok(())
        })
        .await?;
    }
    let [refused, changed, warned, failed] =
        ["refused", "changed", "warned", "failed"].map(|o| counts.get(o).copied().unwrap_or(0));
    println!(
        "{} objects: {refused} refused, {changed} changed, {warned} warned, {failed} failed",
        counts.values().sum::<usize>()
    );
    Ok(if refused + failed == 0 { Verdict::Success } else { Verdict::Failure })
}

/// Loads the module, and the Plugin's spec if the argument names a Plugin object.
async fn module(args: &AuditArgs) -> Result<(Vec<u8>, PluginSpec)> {
    let file = Path::new(&args.plugin);
    if file.is_file() || args.plugin.contains('/') || args.plugin.contains(".wasm") {
        return Ok((registry::load(file).await?.0, PluginSpec::default()));
    }
    let object = get(&plugins(&args.connection).await?, &args.plugin).await?;
    let spec = PluginSpec::of(&Object::from_value(&serde_json::to_value(object)?)?)?;
    let wasm = if let Some(text) = &spec.source.inline {
        unpack_text(text)?
    } else if let Some(names) = &spec.source.chunks {
        let kubeconfigs = crate::cli::client::Kubeconfigs::new(args.connection.kubeconfig.as_deref());
        orlop_plugin_manager::chunks::read(&kubeconfigs.https_client().await?, names).await?
    } else if let Some(image) = &spec.source.image {
        registry::load(format!("oci://{}", image.trim_start_matches("oci://")).as_ref()).await?.0
    } else if let Some((_, wasm)) =
        crate::embedded::PLUGINS.iter().find(|(name, _)| spec.source.builtin.as_deref() == Some(name))
    {
        wasm.unpack()?
    } else if let Some(wasm) = local_copy(&spec) {
        wasm
    } else {
        bail!("only the masters have the module of {}; pass a copy of its file instead", args.plugin);
    };
    Ok((wasm, spec))
}

/// Returns the module of `source.file` if this host has it too, as with `orlop dev`.
fn local_copy(spec: &PluginSpec) -> Option<Vec<u8>> {
    let file = Path::new(spec.source.file.as_ref()?);
    file.metadata().ok().filter(|it| it.is_file() && (1..=MAX_MODULE).contains(&it.len()))?;

    let (wasm, found) = inspect::load(file).ok()?;
    (found.digest.to_string() == spec.digest).then_some(wasm)
}

/// Returns the resources that the plugin handles, each with the operation to simulate: a create, or else a no-op
/// update.
async fn resources(
    client: &kube::Client,
    manifest: &AdmissionManifest,
    only_namespaced: bool,
) -> Result<Vec<(ApiResource, &'static str)>> {
    let discovery = Discovery::new(client.clone()).exclude(&["orlop.dev"]).run_aggregated().await?;
    let served = discovery.groups_alphabetical().into_iter().flat_map(|group| group.recommended_resources());
    let stored = served.filter(|(_, can)| can.supports_operation("list") && can.supports_operation("create"));
    let asked = stored.filter_map(|(resource, can)| {
        let namespaced = can.scope == Scope::Namespaced;
        let wants = |operation: &&str| {
            manifest.rules.iter().any(|r| {
                r.matches(operation, &resource.group, &resource.plural, "") && r.matches_scope(namespaced)
            })
        };
        let operation = ["CREATE", "UPDATE"].into_iter().find(wants)?;
        (namespaced || !only_namespaced).then_some((resource, operation))
    });
    Ok(asked.collect())
}

/// Visits the objects of a resource, page by page.
async fn each(
    client: &kube::Client,
    resource: &ApiResource,
    only: Option<&str>,
    visit: &mut dyn FnMut(&str, &str, Value) -> Result<()>,
) -> Result<()> {
    let api: Api<DynamicObject> = match only {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
        None => Api::all_with(client.clone(), resource),
    };
    let mut params = ListParams::default().limit(500);
    loop {
        let page = api.list(&params).await.with_context(|| format!("cannot list {}", resource.plural))?;
        for item in &page.items {
            let mut object = serde_json::to_value(item)?;
            object["apiVersion"] = resource.api_version.as_str().into();
            object["kind"] = page.types.kind.strip_suffix("List").into();
            visit(
                item.metadata.namespace.as_deref().unwrap_or_default(),
                item.metadata.name.as_deref().unwrap_or_default(),
                object,
            )?;
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(());
        }
    }
}

async fn all(client: &kube::Client, api_version: &str, plural: &str, only: Option<&str>) -> Result<Objects> {
    let resource =
        ApiResource::from_gvk_with_plural(&api_version.parse::<GroupVersion>()?.with_kind(""), plural);
    let mut all = Objects::new();
    let mut keep = |namespace: &str, name: &str, object| {
        all.entry(namespace.to_owned()).or_default().insert(name.to_owned(), object);
        Ok(())
    };
    each(client, &resource, only, &mut keep).await?;
    Ok(all)
}

/// Looks up a context object as the API server would. Returns `None` if the plugin would not be called.
fn look_up(
    declared: &ContextObject,
    all: &Objects,
    resource: &str,
    (namespace, name): (&str, &str),
    object: &Value,
) -> Option<Value> {
    let near = all.get(if declared.cluster_scoped { "" } else { namespace });
    let found = match declared.resolve(namespace, name, object) {
        _ if !declared.is_for(resource, "") => Value::Null,
        Some(wanted) => near.and_then(|near| near.get(&wanted)).cloned().unwrap_or_default(),
        None => {
            let namespaces =
                if declared.cluster_scoped { all.values().collect() } else { Vec::from_iter(near) };
            // An object that is being created does not exist yet.
            let others = namespaces
                .into_iter()
                .flat_map(BTreeMap::values)
                .filter(|other| other["metadata"]["uid"] != object["metadata"]["uid"]);
            others.take(declared.most.unwrap_or(usize::MAX)).cloned().collect()
        }
    };
    (!declared.required || !(found.is_null() || found == json!([]))).then_some(found)
}

fn finding(answer: Result<Value, golden::InputError>) -> (&'static str, String) {
    let text = |value: &Value| orlop_apimachinery::json::text(value).to_owned();
    match answer {
        Err(error) => ("failed", ErrorChain(&error).to_string()),
        Ok(it) if it["failure"].is_object() => ("failed", text(&it["failure"]["message"])),
        Ok(it) if it["allowed"] == false => ("refused", text(&it["status"]["message"])),
        Ok(it) => match (it["patch"].as_array(), it["warnings"].as_array()) {
            // Print only the paths, because the values may come from a Secret.
            (Some(patch), _) => {
                ("changed", patch.iter().map(|step| text(&step["path"])).collect::<Vec<_>>().join(", "))
            }
            (_, Some(warnings)) => ("warned", warnings.iter().map(text).collect::<Vec<_>>().join("; ")),
            _ => ("allowed", String::new()),
        },
    }
}
