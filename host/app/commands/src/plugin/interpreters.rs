//! `orlop plugin interpreters`: the interpreters of this binary, of the user's cache and of the cluster.

use super::api::{api, client, field};
use super::{ClusterFlags, Output, Verdict, format_error, show, upload};
use anyhow::{Context, Result, anyhow, bail};
use kube::api::{ListParams, ResourceExt};
use orlop_kubeconfig::api_client;
use orlop_plugin_set::chunks::{CHUNKS, Chunk};
use orlop_plugin_set::interpreter::{self, InterpreterError, Language, Packed};
use orlop_plugin_set::object::PLUGINS;
use orlop_plugin_tools::interpreters::InterpreterStore;
use orlop_roles::{embedded, user_cache};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

#[derive(clap::Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct InterpretersArgs {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Store an interpreter of this binary or of your cache in the cluster
    Upload {
        /// The interpreter, as in `spec.source.program.interpreter`
        digest: String,
        #[command(flatten)]
        connection: ClusterFlags,
    },
    /// Print an interpreter of this binary, of your cache or of the cluster as PluginChunks, for another cluster
    Export {
        /// The interpreter, as in `spec.source.program.interpreter`
        digest: String,
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        connection: ClusterFlags,
    },
}

/// A row of the list.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    digest: String,
    /// Set if new plugins in that language get this interpreter.
    current_for: Option<Language>,
    /// `binary` or `cache`.
    local: Option<&'static str>,
    /// `stored`, `incomplete`, `missing` or `invalid`. `None` if the cluster cannot be read.
    cluster: Option<&'static str>,
    /// The plugins that name it, themselves or in a revision.
    plugins: BTreeSet<String>,
}

pub(super) async fn run(args: InterpretersArgs) -> Result<Verdict> {
    let store = InterpreterStore::new(embedded::get().interpreters, user_cache::interpreters());
    match args.command {
        None => list(&store, args.output, &args.connection).await?,
        Some(Command::Upload { digest, connection }) => upload(&store, &digest, &connection).await?,
        Some(Command::Export { digest, output, connection }) => {
            let packed = find_anywhere(&store, &digest, &connection).await?;
            output.print_objects(&Vec::from_iter(packed.chunks.iter().map(Chunk::to_object)))?;
        }
    }
    Ok(Verdict::Success)
}

async fn upload(store: &InterpreterStore, digest: &str, connection: &ClusterFlags) -> Result<()> {
    interpreter::index_name(digest)?;
    let Some(packed) = store.find(digest)? else {
        bail!(not_found(digest, "neither this binary nor your cache"))
    };

    let created = upload::upload(client(connection).await?, &packed.chunks).await?;
    Ok(writeln!(std::io::stdout(), "the cluster has the interpreter {digest} ({created} chunks uploaded)")?)
}

async fn find_anywhere(store: &InterpreterStore, digest: &str, connection: &ClusterFlags) -> Result<Packed> {
    interpreter::index_name(digest)?;
    if let Some(packed) = store.find(digest)? {
        return Ok(packed);
    }

    let client =
        client(connection).await.with_context(|| format!("{digest} is not in this binary or your cache"))?;
    interpreter::download(&api_client(&client), digest).await.map_err(|error| match error {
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
         - or generate the object again with your own interpreter: orlop plugin apply FILE"
    )
}

async fn list(store: &InterpreterStore, output: Output, connection: &ClusterFlags) -> Result<()> {
    let mut entries = BTreeMap::new();
    for local in store.list()? {
        let entry = Entry {
            digest: local.digest.clone(),
            current_for: local.language,
            local: Some(if local.is_embedded { "binary" } else { "cache" }),
            ..Entry::default()
        };
        entries.insert(local.digest, entry);
    }
    if let Err(error) = add_cluster(&mut entries, connection).await {
        eprintln!("note: the cluster's interpreters are not listed: {}", format_error(&error));
    }

    let mut entries = Vec::from_iter(entries.into_values());
    entries.sort_by_key(|entry| (entry.current_for.is_none(), entry.current_for));
    output.print(&entries, || {
        let rows = Vec::from_iter(entries.iter().map(Entry::row));
        show::table(["DIGEST", "CURRENT FOR", "LOCAL", "CLUSTER", "PLUGINS"], &rows)
    })
}

/// Adds the interpreters that the cluster's plugins name, and which of all the cluster has.
async fn add_cluster(entries: &mut BTreeMap<String, Entry>, connection: &ClusterFlags) -> Result<()> {
    let client = client(connection).await?;
    for (kind, resource) in [("Plugin", &*PLUGINS.resource), ("PluginRevision", "pluginrevisions")] {
        for object in api(client.clone(), kind, resource).list(&ListParams::default()).await? {
            let digest = field(&object, "/spec/source/program/interpreter");
            if digest.is_empty() {
                continue;
            }

            let plugin = if kind == "Plugin" { object.name_any() } else { field(&object, "/spec/plugin") };
            let entry = entries.entry(digest.clone()).or_insert_with(|| Entry { digest, ..Entry::default() });
            entry.plugins.insert(plugin);
        }
    }

    for entry in entries.values_mut() {
        entry.cluster = Some(state(&client, &entry.digest).await?);
    }
    Ok(())
}

async fn state(client: &kube::Client, digest: &str) -> Result<&'static str> {
    let names = match interpreter::chunk_names(&api_client(client), digest).await {
        Ok(names) => names,
        Err(InterpreterError::Missing(_)) => return Ok("missing"),
        Err(InterpreterError::Digest(_) | InterpreterError::NotAnIndex(_)) => return Ok("invalid"),
        Err(error) => return Err(error.into()),
    };

    let chunks = api(client.clone(), "PluginChunk", &CHUNKS.resource);
    for name in names {
        if chunks.get_metadata_opt(&name).await?.is_none() {
            return Ok("incomplete");
        }
    }
    Ok("stored")
}

impl Entry {
    fn row(&self) -> [String; 5] {
        [
            self.digest.clone(),
            self.current_for.map_or_else(|| "-".to_owned(), |language| language.to_string()),
            self.local.unwrap_or("-").to_owned(),
            self.cluster.unwrap_or("unknown").to_owned(),
            Vec::from_iter(self.plugins.iter().map(String::as_str)).join(","),
        ]
    }
}
