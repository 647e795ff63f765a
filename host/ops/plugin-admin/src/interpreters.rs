//! Lists, uploads and exports the interpreters of this binary, of the user's cache and of the cluster.

use crate::{Environment, Session, format_error, upload};
use anyhow::{Context, Result, anyhow, bail};
use orlop_client::{Api, ListOptions};
use orlop_plugin_api::{PluginChunk, PluginRevision, StoredSource};
use orlop_plugin_set::interpreter::{self, InterpreterError, Language, Packed};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// An interpreter, and who has and uses it.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub digest: String,
    /// Set if new plugins in that language get this interpreter.
    pub current_for: Option<Language>,
    /// `binary` or `cache`.
    pub local: Option<&'static str>,
    /// `stored`, `incomplete`, `missing` or `invalid`. `None` if the cluster cannot be read.
    pub cluster: Option<&'static str>,
    /// The plugins that name it, themselves or in a revision.
    pub plugins: BTreeSet<String>,
}

/// Stores an interpreter of this host in the cluster, and returns the number of chunks that it lacked.
pub async fn upload(
    environment: &Environment,
    digest: &str,
    connect: impl Future<Output = Result<Session>>,
) -> Result<usize> {
    interpreter::index_name(digest)?;
    let Some(packed) = environment.interpreters.find(digest)? else {
        bail!(not_found(digest, "neither this binary nor your cache"))
    };

    upload::upload(&connect.await?.client, &packed.chunks).await
}

/// Returns an interpreter of this host, or else of the cluster.
pub async fn find_anywhere(
    environment: &Environment,
    digest: &str,
    connect: impl Future<Output = Result<Session>>,
) -> Result<Packed> {
    interpreter::index_name(digest)?;
    if let Some(packed) = environment.interpreters.find(digest)? {
        return Ok(packed);
    }

    let session = connect.await.with_context(|| format!("{digest} is not in this binary or your cache"))?;
    interpreter::download(&session.client, digest).await.map_err(|error| match error {
        InterpreterError::Missing(_) => {
            anyhow!(not_found(digest, "neither this binary, your cache nor the cluster"))
        }
        error => error.into(),
    })
}

fn not_found(digest: &str, places: &str) -> String {
    format!(
        "{places} has the interpreter {digest}. Each release and each build from source has its own. Either:\n  \
         - on the host that generated the object, or with the --context of a cluster that runs it, run\n      \
         orlop plugin interpreters export {digest} > interpreter.yaml\n    \
         and then here: kubectl apply --server-side -f interpreter.yaml\n  \
         - or, if the Plugin has this digest in an annotation, remove that, so that a master uses its own build\n  \
         - or generate the object again with your own interpreter: orlop plugin apply FILE"
    )
}

/// Lists the current interpreters first. A cluster that cannot be read is left out, with a note.
pub async fn list(
    environment: &Environment,
    connect: impl Future<Output = Result<Session>>,
) -> Result<Vec<Entry>> {
    let mut entries = BTreeMap::new();
    for local in environment.interpreters.list()? {
        let entry = Entry {
            digest: local.digest.clone(),
            current_for: local.language,
            local: Some(if local.is_embedded { "binary" } else { "cache" }),
            ..Entry::default()
        };
        entries.insert(local.digest, entry);
    }
    if let Err(error) = add_cluster(&mut entries, connect).await {
        environment
            .progress
            .note(&format!("the cluster's interpreters are not listed: {}", format_error(&error)));
    }

    let mut entries = Vec::from_iter(entries.into_values());
    entries.sort_by_key(|entry| (entry.current_for.is_none(), entry.current_for));
    Ok(entries)
}

/// Adds the interpreters that the cluster's plugins name, and which of all the cluster has.
async fn add_cluster(
    entries: &mut BTreeMap<String, Entry>,
    connect: impl Future<Output = Result<Session>>,
) -> Result<()> {
    let session = connect.await?;
    let mut add = |plugin: &str, digest: Option<String>| {
        let Some(digest) = digest else { return };
        let entry = entries.entry(digest.clone()).or_insert_with(|| Entry { digest, ..Entry::default() });
        entry.plugins.insert(plugin.to_owned());
    };

    let all = ListOptions::default();
    for plugin in session.plugins().list_each(&all).await?.filter_map(|it| session.readable(it)) {
        add(plugin.name(), interpreter_of(&plugin.metadata, &plugin.spec.source));
    }
    let revisions = Api::<PluginRevision>::all(&session.client).list_each(&all).await?;
    for revision in revisions.filter_map(|it| session.readable(it)) {
        add(&revision.spec.plugin, interpreter_of(&revision.metadata, &revision.spec.source));
    }

    for entry in entries.values_mut() {
        entry.cluster = Some(state(&session, &entry.digest).await?);
    }
    Ok(())
}

/// Returns the digest of a program's interpreter. If the program has only its name, an annotation records the build.
fn interpreter_of(metadata: &ObjectMeta, source: &StoredSource) -> Option<String> {
    let named = &source.program.as_ref()?.interpreter;
    match interpreter::name::language(named) {
        Some(_) => metadata.annotation(&interpreter::name::annotation(named)).map(str::to_owned),
        None => Some(named.clone()).filter(|digest| !digest.is_empty()),
    }
}

async fn state(session: &Session, digest: &str) -> Result<&'static str> {
    let names = match interpreter::chunk_names(&session.client, digest).await {
        Ok(names) => names,
        Err(InterpreterError::Missing(_)) => return Ok("missing"),
        Err(InterpreterError::Digest(_) | InterpreterError::Name(_) | InterpreterError::NotAnIndex(_)) => {
            return Ok("invalid");
        }
        Err(error) => return Err(error.into()),
    };

    let metadata = session.client.metadata_only();
    let chunks = Api::<PluginChunk>::all(&metadata).undecoded();
    for name in names {
        if chunks.get_opt(&name).await?.is_none() {
            return Ok("incomplete");
        }
    }
    Ok("stored")
}
