//! Computes and writes the RBAC objects of a plugin in a cluster that `orlop attach` serves.

use crate::attached::{NOT_ATTACHED, is_attached};
use crate::lookup::get_object;
use crate::waiting::until;
use crate::{Environment, Session, cluster, format_error, kinds, module, permissions};
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::{Object, Reason, UserInfo};
use orlop_attach::Installation;
use orlop_attach::grants::{OtherRules, PluginRoles, Writer};
use orlop_attach::identity::grants_group;
use orlop_attach::installation::DiscoverError;
use orlop_client::HttpsClient;
use orlop_plugin::{Inspection, Manifest, manifest_of};
use orlop_plugin_api::{ConditionType, Plugin};
use orlop_plugin_set::declarations::Served;
use orlop_plugin_set::object::{PluginSpec, unpack_text};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use orlop_types::resources::PLUGIN_REVISIONS;
use orlop_types::{kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// The longest time until all replicas have retried a revision that lacked a permission.
const RETRY_TIMEOUT: Duration = Duration::from_secs(35);

/// The revisions whose permissions a command writes.
#[derive(Clone, Copy)]
pub(crate) enum Revisions<'a> {
    /// Only the endpoints have changed.
    None,
    /// The spec, whose module has this manifest.
    Applied(&'a Manifest),
    /// The pinned revision, or else the spec.
    Requested,
    /// That, and the active, candidate and standby revisions. All other permissions are removed.
    InUse,
}

/// A PluginRevision with its source as it is stored, from which its module can be read.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Recorded {
    metadata: ObjectMeta,
    spec: RecordedSpec,
}

/// It serializes to the part of a Plugin's spec that decides the permissions.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct RecordedSpec {
    #[serde(skip_serializing)]
    revision: u64,
    #[serde(skip_serializing)]
    module: Option<String>,
    source: Value,
    #[serde(deserialize_with = "nullable")]
    digest: String,
    grants: Value,
    audit: Value,
}

kind!(Recorded, PLUGIN_REVISIONS, metadata);

/// Updates the objects with the caller's credentials, if the cluster needs any. Returns whether one has changed.
pub(crate) async fn write(session: &Session, name: &str, revisions: Revisions<'_>) -> Result<bool> {
    let progress = session.progress();
    if !is_attached(&session.client).await? {
        return Ok(false);
    }

    let plugin = get_object(session, name).await?;
    let roles = roles(session, &plugin, revisions).await?;
    let other_rules =
        if matches!(revisions, Revisions::InUse) { OtherRules::Remove } else { OtherRules::Keep };
    let written = async {
        let host_user = &host_user(session).await?;
        let writer = Writer { client: &session.client, host_user, plugin: &plugin, other_rules };
        anyhow::Ok(writer.write(&roles).await?)
    };
    let changes = match written.await {
        // Most policies need no objects, and their authors need no access to RBAC.
        Err(_) if roles.is_empty() && matches!(revisions, Revisions::Applied(_)) => return Ok(false),
        changes => changes?,
    };

    for line in &changes.written {
        progress.result(line);
    }
    for error in changes.skipped {
        progress.warning(&format!(
            "{}; correct that, and run `orlop plugin grant {name}`",
            format_error(&error.into())
        ));
    }
    Ok(!changes.written.is_empty())
}

/// Like [`write`], after a change of the Plugin. The permissions may exist already, so its status decides the result.
pub(crate) async fn write_or_note(session: &Session, name: &str, revisions: Revisions<'_>) -> bool {
    let progress = session.progress();
    write(session, name, revisions).await.unwrap_or_else(|error| {
        progress.note(&format!(
            "the plugin's RBAC objects were not updated: {}",
            progress.printable(&format_error(&error))
        ));
        false
    })
}

/// Waits until a generation has a status that does not report a permission missing from the RBAC objects.
pub(crate) async fn wait_until_noticed(
    session: &Session,
    name: &str,
    generation: i64,
    timeout: Duration,
) -> Result<()> {
    cluster::settle(session, name, generation, timeout, |_| true).await?;
    until(session.plugins(), name, RETRY_TIMEOUT, |plugin| !is_lacking(plugin)).await?;
    Ok(())
}

/// Whether a replica has reported that the RBAC objects are insufficient.
pub(crate) fn is_lacking(plugin: &Plugin) -> bool {
    plugin.status.find(&ConditionType::RolesBound).is_some()
}

async fn host_user(session: &Session) -> Result<String> {
    match Installation::discover(&session.client).await {
        Err(DiscoverError::Api(error)) if error.is(Reason::Forbidden) => {
            bail!("you may not get the CRD plugins.orlop.dev, which names the host's user")
        }
        installation => Ok(installation?.context(NOT_ATTACHED)?.user),
    }
}

async fn roles(session: &Session, object: &Object, revisions: Revisions<'_>) -> Result<PluginRoles> {
    let spec = PluginSpec::of(object)?;
    let mut roles = PluginRoles::new(object.name(), &spec);

    let pinned = spec.revision.unwrap_or(0);
    let mut numbers = BTreeSet::from([pinned]);
    match revisions {
        Revisions::None => return Ok(roles),
        Revisions::Applied(manifest) => {
            roles.add(&kinds::resolve(&session.client, manifest).await?, &spec)?;
            return Ok(roles);
        }
        Revisions::Requested => {}
        Revisions::InUse => {
            let status = Plugin::decode(object)?.status;
            numbers.extend(
                [status.active_revision, status.candidate_revision, status.standby_revision].iter().flatten(),
            );
        }
    }

    let mut recorded = Vec::new();
    for (revision, stored) in cluster::revisions(session, object.name()).await? {
        if revision.owner_references().iter().any(|owner| owner.uid == object.uid()) {
            recorded.push(Recorded::decode(&stored)?);
        }
    }

    let mut specs = Vec::from_iter((pinned == 0).then_some(spec));
    for revision in recorded.iter().filter(|revision| numbers.contains(&revision.spec.revision)) {
        let spec = serde_json::from_value(json!(revision.spec));
        specs.push(spec.with_context(|| format!("invalid PluginRevision {}", revision.name()))?);
    }

    for spec in specs.iter().filter(|spec| spec.source.builtin.is_none()) {
        let manifest = match &spec.source.program {
            Some(program) => Manifest::parse(program.manifest.as_bytes())?,
            None => manifest_of(&find_module(session, spec, &recorded).await?)?,
        };
        roles.add(&kinds::resolve(&session.client, &manifest).await?, spec)?;
    }
    Ok(roles)
}

/// Prefers the copy in a PluginRevision, because a tag can move and a file is on another host.
async fn find_module(session: &Session, spec: &PluginSpec, recorded: &[Recorded]) -> Result<Vec<u8>> {
    let is_same = |revision: &&Recorded| match spec.digest.as_str() {
        "" => revision.spec.source == json!(spec.source),
        digest => revision.spec.digest == digest,
    };
    if let Some(text) = recorded.iter().rev().filter(is_same).find_map(|it| it.spec.module.as_deref()) {
        return Ok(unpack_text(text)?);
    }

    let wasm = module::fetch(&session.environment, spec, async { Ok(session.clone()) }).await?;
    wasm.context(
        "only the replicas have the plugin's module; run `orlop plugin apply --at` with a copy of its file",
    )
}

/// Returns the namespaces of a running confined controller that lack its RoleBinding.
pub(crate) async fn unbound_namespaces<'p>(client: &HttpsClient, plugin: &'p Plugin) -> Result<Vec<&'p str>> {
    let confined = permissions::namespaces(plugin).filter(|_| plugin.status.kind == "controller");
    let Some(confined) = confined else { return Ok(Vec::new()) };
    if !is_attached(client).await? {
        return Ok(Vec::new());
    }

    let mut user = UserInfo::plugin(plugin.name());
    user.groups.push(grants_group(plugin.name()));
    let mut unbound = Vec::new();
    for namespace in confined {
        let attributes = json!({ "verb": "create", "resource": "events", "namespace": namespace });
        if !permissions::may(client, Some(&user), attributes).await? {
            unbound.push(namespace);
        }
    }
    Ok(unbound)
}

/// Returns the roles for a Plugin's spec and for its revisions in use.
pub async fn roles_in_use(session: &Session, name: &str) -> Result<PluginRoles> {
    roles(session, &*get_object(session, name).await?, Revisions::InUse).await
}

/// Returns the user as which `orlop attach` runs. Fails in an Orlop cluster.
pub async fn attached_user(session: &Session) -> Result<String> {
    ensure!(is_attached(&session.client).await?, "plugins need no RBAC objects in an Orlop cluster");
    host_user(session).await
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

/// Returns the roles for the spec of the Plugin in a file, or in standard input for `-`.
///
/// `load_module` replaces the spec's own module.
pub async fn roles_from_file(
    environment: &Environment,
    file: &str,
    load_module: Option<impl Future<Output = Result<(Vec<u8>, Inspection)>>>,
    connect: impl Future<Output = Result<Session>>,
) -> Result<PluginRoles> {
    let value = read_plugin(file)?;
    let plugin = Object::from_value(&value)?;
    let spec = PluginSpec::of(&plugin)?;
    ensure!(
        spec.revision.unwrap_or(0) == 0,
        "spec.revision refers to the cluster; pass the plugin's name instead"
    );

    let mut roles = PluginRoles::new(plugin.name(), &spec);
    if let Some(program) = spec.source.program.as_ref().filter(|_| load_module.is_none()) {
        roles.add(&resolve_for_file(&Manifest::parse(program.manifest.as_bytes())?, &spec)?, &spec)?;
    } else if spec.source.builtin.is_none() {
        let wasm = match load_module {
            Some(load) => Some(load.await?.0),
            None => module::fetch(environment, &spec, connect).await?,
        };
        let manifest = manifest_of(&wasm.context("cannot read the module; pass --module")?)?;
        roles.add(&resolve_for_file(&manifest, &spec)?, &spec)?;
    }
    Ok(roles)
}

/// RBAC rules cannot name a kind, and a file is read without a cluster.
fn resolve_for_file(declared: &Manifest, spec: &PluginSpec) -> Result<Manifest> {
    let manifest = Served::built_in().resolve(declared);
    let needs = orlop_plugin_set::audit::needs(&manifest, spec.audit.is_some());
    let mut names = needs.iter().flat_map(|rule| &rule.resources).filter_map(|name| name.split('/').next());

    let unresolved = |name: &str| manifest.kinds.iter().find(|it| it.resource.is_empty() && it.kind == name);
    if let Some(found) = names.find_map(unresolved) {
        bail!(
            "only a cluster knows the resource of the kind {}; specify its plural in the plugin's code, or apply the \
             Plugin and pass its name",
            found.kind
        );
    }
    Ok(manifest)
}
