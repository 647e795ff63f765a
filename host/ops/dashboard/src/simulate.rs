//! Replays the cluster's history with a plugin revision by running `orlop simulate`. The history is read as the user, and
//! the other process gets only files.

use crate::modules::{Modules, runnable_revision};
use crate::{Options, UserRequest, internal, status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::{ErrorChain, Status};
use orlop_responses::simulation::SimulationReport;
use orlop_simulator::{Error, Snapshot, Span};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;

/// Shorter than the timeout of an API request.
const TIMEOUT: Duration = Duration::from_secs(50);
/// The maximum length of an error from the simulator, in characters.
const MAX_ERROR: usize = 2000;

/// `?revision=NAME&window=DURATION`, and `weight=N` or `without=1`.
pub(crate) async fn answer(
    user_request: &UserRequest<'_>,
    options: &Options,
) -> Result<SimulationReport<Value>, Status> {
    let timed_out = "the simulation timed out; choose a shorter period, or run `orlop simulate --history`";
    tokio::time::timeout(TIMEOUT, simulate(user_request, options))
        .await
        .map_err(|_| Status::bad_request(timed_out))?
}

async fn simulate(
    user_request: &UserRequest<'_>,
    options: &Options,
) -> Result<SimulationReport<Value>, Status> {
    let spec = runnable_revision(user_request).await?;
    let window: Span =
        user_request.text("window").parse().map_err(|e| Status::bad_request(format!("window: {e}")))?;
    let (weight, is_without) = (user_request.number("weight")?, user_request.number("without")? != 0);
    let (client, modules) = (user_request.client(), Modules::of(options));
    let mut snapshot = Snapshot::fetch(&*client, window, jiff::Timestamp::now()).await.map_err(to_status)?;
    let load = move || {
        for plugin in snapshot.plugins.iter_mut().filter(|plugin| !plugin.builtin && plugin.module.is_none())
        {
            plugin.module = modules.find(&plugin.digest).map(|module| STANDARD.encode(module));
        }
        modules.of_revision(&spec).map(|module| (snapshot, spec, module))
    };
    let (mut snapshot, spec, module) = tokio::task::spawn_blocking(load).await.map_err(internal)??;
    snapshot.fetch_watched(&*client, vec![module.clone()]).await.map_err(to_status)?;

    let name =
        orlop_plugin::manifest_of(&module).map_err(|error| Status::bad_request(error.to_string()))?.name;
    let variant = if is_without {
        json!({ "name": "without", "disable": [name] })
    } else {
        let own_config = spec.config.unwrap_or_default();
        let mut config = own_config.as_object().cloned().unwrap_or_default();
        config.extend(snapshot.profile_arguments(&name).as_object().cloned().unwrap_or_default());
        // An empty configuration would replace arguments from scheduler.yaml.
        let is_changed = snapshot
            .plugins
            .iter()
            .find(|it| it.name == name)
            .map_or(!config.is_empty(), |it| it.config != own_config);
        let plugin = json!({ "name": "module.wasm", "weight": (weight > 0).then_some(weight), "config": is_changed.then_some(config) });
        json!({ "name": format!("revision {}", spec.revision), "plugins": [plugin] })
    };
    let scratch = options.scratch.clone();
    let prepare = move || {
        let directory = tempfile::tempdir_in(scratch)?;
        std::fs::write(directory.path().join("module.wasm"), module)?;
        std::fs::write(directory.path().join("variants"), json!({ "variants": [variant] }).to_string())?;
        std::fs::write(directory.path().join("history"), serde_json::to_vec(&snapshot)?)?;
        std::io::Result::Ok(directory)
    };
    let directory = tokio::task::spawn_blocking(prepare).await.map_err(internal)?.map_err(internal)?;

    let mut command = tokio::process::Command::new(&options.program);
    // One thread leaves the other CPUs to the cluster.
    command.args(["simulate", "history", "--variants", "variants", "--threads", "1", "--output", "json"]);
    command.arg("--plugin-cache").arg(std::path::absolute(&options.plugin_cache).map_err(internal)?);
    command.current_dir(directory.path()).env_clear().stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(internal)?;
    if !output.status.success() {
        let log = String::from_utf8_lossy(&output.stderr);
        let error = log.split_once("error: ").map_or(&*log, |(_, error)| error).trim();
        return Err(Status::bad_request(format!(
            "the simulation failed: {}",
            error.chars().take(MAX_ERROR).collect::<String>()
        )));
    }
    serde_json::from_slice(&output.stdout).map_err(internal)
}

fn to_status(error: Error) -> Status {
    match error {
        Error::Api { source, .. } => status(source),
        other => Status::bad_request(ErrorChain(&other).to_string()),
    }
}
