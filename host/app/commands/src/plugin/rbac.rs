//! Writes and prints the RBAC objects of a plugin in a cluster that `orlop attach` serves.

use super::api::{client, condition, field, get, namespaces, number, plugins, until};
use super::attached::{NOT_ATTACHED, is_attached};
use super::{ClusterFlags, Verdict, audit, cluster, format_error, permissions, registry, show};
use anyhow::{Context, Result, bail, ensure};
use kube::api::{Api, DynamicObject, ResourceExt};
use orlop_apimachinery::{Object, Reason, UserInfo};
use orlop_attach::Installation;
use orlop_attach::grants::{OtherRules, PluginRoles, Writer};
use orlop_attach::identity::grants_group;
use orlop_attach::installation::DiscoverError;
use orlop_kubeconfig::api_client;
use orlop_plugin::{Manifest, manifest_of};
use orlop_plugin_set::object::{PluginSpec, ROLES_BOUND, unpack_text};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

/// The longest time until all replicas have retried a revision that lacked a permission.
const RETRY_TIMEOUT: Duration = Duration::from_secs(35);

#[derive(clap::Args, Debug)]
pub(crate) struct RbacArgs {
    /// Name of a Plugin in the cluster; the roles cover its spec and the revisions in use
    #[arg(required_unless_present = "filename", conflicts_with = "filename")]
    pub(super) name: Option<String>,
    /// YAML or JSON file with a Plugin object (`-` for standard input); the roles cover only its spec
    #[arg(long, short, value_name = "FILE")]
    filename: Option<String>,
    /// Module of the Plugin in --filename [default: the one in its `spec.source`]
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    module: Option<PathBuf>,
    /// User as which `orlop attach` runs [default: read from the cluster]
    #[arg(long, value_name = "USER")]
    host_user: Option<String>,
    #[command(flatten)]
    output: super::Output,
    #[command(flatten)]
    pub(super) connection: ClusterFlags,
}

/// The revisions whose permissions a command writes.
#[derive(Clone, Copy)]
pub(super) enum Revisions<'a> {
    /// Only the endpoints have changed.
    None,
    /// The spec, whose module has this manifest.
    Applied(&'a Manifest),
    /// The pinned revision, or else the spec.
    Requested,
    /// That, and the active, candidate and standby revisions. All other permissions are removed.
    InUse,
}

/// Updates the objects with the caller's credentials, if the cluster needs any. Returns whether one has changed.
pub(super) async fn write(
    plugins: &Api<DynamicObject>,
    name: &str,
    revisions: Revisions<'_>,
) -> Result<bool> {
    let client = plugins.clone().into_client();
    if !is_attached(&client).await? {
        return Ok(false);
    }

    let plugin = get(plugins, name).await?;
    let roles = roles(&client, &plugin, revisions).await?;
    let other_rules =
        if matches!(revisions, Revisions::InUse) { OtherRules::Remove } else { OtherRules::Keep };
    let written = async {
        let host_user = &host_user(&client).await?;
        let writer =
            Writer { client: &api_client(&client), host_user, plugin: &to_object(&plugin)?, other_rules };
        anyhow::Ok(writer.write(&roles).await?)
    };
    let changes = match written.await {
        // Most policies need no objects, and their authors need no access to RBAC.
        Err(_) if roles.is_empty() && matches!(revisions, Revisions::Applied(_)) => return Ok(false),
        changes => changes?,
    };

    for line in &changes.written {
        println!("{line}");
    }
    for error in changes.skipped {
        eprintln!(
            "warning: {}; correct that, and run `orlop plugin grant {name}`",
            format_error(&error.into())
        );
    }
    Ok(!changes.written.is_empty())
}

/// Like [`write`], after a change of the Plugin. The permissions may exist already, so its status decides the result.
pub(super) async fn write_or_note(
    plugins: &Api<DynamicObject>,
    name: &str,
    revisions: Revisions<'_>,
) -> bool {
    write(plugins, name, revisions).await.unwrap_or_else(|error| {
        eprintln!(
            "note: the plugin's RBAC objects were not updated: {}",
            show::printable(&format_error(&error))
        );
        false
    })
}

/// Waits until a generation has a status that does not report a permission missing from the RBAC objects.
pub(super) async fn wait_until_noticed(
    plugins: &Api<DynamicObject>,
    name: &str,
    generation: i64,
    timeout: Duration,
) -> Result<()> {
    cluster::settle(plugins, name, generation, timeout, |_| true).await?;
    until(plugins, name, RETRY_TIMEOUT, |plugin| !is_lacking(plugin)).await.map(drop)
}

/// Whether a replica has reported that the RBAC objects are insufficient.
pub(super) fn is_lacking(plugin: &DynamicObject) -> bool {
    condition(plugin, ROLES_BOUND).is_some()
}

async fn host_user(client: &kube::Client) -> Result<String> {
    match Installation::discover(&api_client(client)).await {
        Err(DiscoverError::Api(error)) if error.is(Reason::Forbidden) => {
            bail!("you may not get the CRD plugins.orlop.dev, which names the host's user")
        }
        installation => Ok(installation?.context(NOT_ATTACHED)?.user),
    }
}

fn to_object(plugin: &DynamicObject) -> Result<Object> {
    Ok(Object::from_value(&serde_json::to_value(plugin)?)?)
}

async fn roles(
    client: &kube::Client,
    plugin: &DynamicObject,
    revisions: Revisions<'_>,
) -> Result<PluginRoles> {
    let name = plugin.name_any();
    let spec = PluginSpec::of(&to_object(plugin)?)?;
    let mut roles = PluginRoles::new(&name, &spec);

    let pinned = number(plugin, "/spec/revision");
    let mut numbers = BTreeSet::from([pinned]);
    match revisions {
        Revisions::None => return Ok(roles),
        Revisions::Applied(manifest) => return Ok(roles.add(manifest, &spec).map(|()| roles)?),
        Revisions::Requested => {}
        Revisions::InUse => numbers.extend(
            ["active", "candidate", "standby"].map(|role| number(plugin, &format!("/status/{role}Revision"))),
        ),
    }

    let mut recorded = cluster::revisions(client.clone(), &name).await?;
    recorded.retain(|revision| {
        revision.owner_references().iter().any(|owner| Some(&owner.uid) == plugin.metadata.uid.as_ref())
    });

    let mut specs = Vec::from_iter((pinned == 0).then_some(spec));
    for revision in recorded.iter().filter(|revision| numbers.contains(&number(revision, "/spec/revision"))) {
        let fields =
            ["source", "digest", "grants", "audit"].map(|name| (name, revision.data["spec"][name].clone()));
        specs.push(
            serde_json::from_value(fields.into_iter().collect())
                .with_context(|| format!("invalid PluginRevision {}", revision.name_any()))?,
        );
    }

    for spec in specs.iter().filter(|spec| spec.source.builtin.is_none()) {
        let manifest = match &spec.source.program {
            Some(program) => Manifest::parse(program.manifest.as_bytes())?,
            None => manifest_of(&module(client, spec, &recorded).await?)?,
        };
        roles.add(&manifest, spec)?;
    }
    Ok(roles)
}

/// Prefers the copy in a PluginRevision, because a tag can move and a file is on another host.
async fn module(client: &kube::Client, spec: &PluginSpec, recorded: &[DynamicObject]) -> Result<Vec<u8>> {
    let is_same = |revision: &&DynamicObject| match spec.digest.as_str() {
        "" => revision.data["spec"]["source"] == json!(spec.source),
        digest => field(revision, "/spec/digest") == digest,
    };
    if let Some(text) =
        recorded.iter().rev().filter(is_same).find_map(|it| it.data["spec"]["module"].as_str())
    {
        return Ok(unpack_text(text)?);
    }

    let wasm = audit::fetch(spec, async { Ok(client.clone()) }).await?;
    wasm.context(
        "only the replicas have the plugin's module; run `orlop plugin apply --at` with a copy of its file",
    )
}

/// Returns the namespaces of a running confined controller that lack its RoleBinding.
pub(super) async fn unbound_namespaces<'p>(
    client: &kube::Client,
    plugin: &'p DynamicObject,
) -> Result<Vec<&'p str>> {
    let confined = namespaces(plugin).filter(|_| field(plugin, "/status/kind") == "controller");
    let Some(confined) = confined else { return Ok(Vec::new()) };
    if !is_attached(client).await? {
        return Ok(Vec::new());
    }

    let mut user = UserInfo::plugin(&plugin.name_any());
    user.groups.push(grants_group(&plugin.name_any()));
    let mut unbound = Vec::new();
    for namespace in confined {
        let attributes = json!({ "verb": "create", "resource": "events", "namespace": namespace });
        if !permissions::may(client, Some(&user), attributes).await? {
            unbound.push(namespace);
        }
    }
    Ok(unbound)
}

pub(super) async fn print(args: RbacArgs) -> Result<Verdict> {
    let roles = match &args.filename {
        Some(file) => roles_from_file(file, &args).await.with_context(|| format!("--filename {file}"))?,
        None => {
            let plugins = plugins(&args.connection).await?;
            let plugin = get(&plugins, args.name.as_deref().unwrap_or_default()).await?;
            roles(&plugins.into_client(), &plugin, Revisions::InUse).await?
        }
    };

    let host_user = match args.host_user {
        Some(user) => user,
        None => {
            let client = client(&args.connection).await?;
            ensure!(is_attached(&client).await?, "plugins need no RBAC objects in an Orlop cluster");
            host_user(&client).await?
        }
    };

    // Each document starts with a separator, so that the output of several plugins can be joined.
    let objects = roles.objects(&host_user);
    if args.output.is_text() && !objects.is_empty() {
        writeln!(std::io::stdout(), "---")?;
    }
    args.output.print_objects(&objects)?;
    Ok(Verdict::Success)
}

/// Reads a Plugin object, which may come with its chunks, as `orlop plugin apply --dry-run` prints them.
fn read_plugin(file: &str) -> Result<Value> {
    let text = match file {
        "-" => std::io::read_to_string(std::io::stdin())?.into_bytes(),
        path => std::fs::read(path).context("cannot read the file")?,
    };
    let objects = orlop_yaml::documents(&text).map(|document| document?.parse());
    let mut objects: Vec<Value> = objects.collect::<Result<_, _>>()?;
    objects.retain(|object| object["kind"] != "PluginChunk");

    match <[Value; 1]>::try_from(objects) {
        Ok([plugin]) if plugin["kind"] == "Plugin" && plugin["metadata"]["name"].is_string() => Ok(plugin),
        _ => bail!("expected a Plugin with a name"),
    }
}

async fn roles_from_file(file: &str, args: &RbacArgs) -> Result<PluginRoles> {
    let value = read_plugin(file)?;
    let plugin = Object::from_value(&value)?;
    let spec = PluginSpec::of(&plugin)?;
    ensure!(
        spec.revision.unwrap_or(0) == 0,
        "spec.revision refers to the cluster; pass the plugin's name instead"
    );

    let mut roles = PluginRoles::new(plugin.name(), &spec);
    if let Some(program) = spec.source.program.as_ref().filter(|_| args.module.is_none()) {
        roles.add(&Manifest::parse(program.manifest.as_bytes())?, &spec)?;
    } else if spec.source.builtin.is_none() {
        let wasm = match &args.module {
            Some(module) => Some(registry::load(module).await?.0),
            None => audit::fetch(&spec, client(&args.connection)).await?,
        };
        roles.add(&manifest_of(&wasm.context("cannot read the module; pass --module")?)?, &spec)?;
    }
    Ok(roles)
}
