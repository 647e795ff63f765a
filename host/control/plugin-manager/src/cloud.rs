//! The adapter that provides active cloud plugins to the loops of `orlop-cloud`.
//!
//! Each operation gets its own instance, so an idle plugin holds no memory.

use crate::endpoints::Endpoints;
use orlop_cloud::{Check, Cloud, Sandbox, SandboxError};
use orlop_plugin::cloud::{CloudWorld, Https, Request, Response};
use orlop_plugin::{Kind, Plugin, PluginError, Runtime};
use orlop_plugin_set::health::{Health, MemoryUse, PROBE_BYTES};
use orlop_plugin_set::{ActivePlugin, PluginSets};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::watch;

struct Wasm {
    plugin: Plugin<CloudWorld>,
    health: Arc<Health>,
    /// The first small request that it handled.
    known_good: OnceLock<Vec<u8>>,
}

/// Keeps a probe from reaching the provider.
struct Offline;

impl Https for Offline {
    fn send(&mut self, _: Request) -> Result<Response, String> {
        Err("the provider is not reachable during a health probe".to_owned())
    }
}

impl Wasm {
    /// Whether the plugin still handles a request that it handled before, in which case a failure was specific to one
    /// object.
    fn passes_probe(&self) -> bool {
        let Some(request) = self.known_good.get() else { return false };
        self.plugin
            .instantiate()
            .and_then(|mut instance| instance.perform(request, Box::new(Offline)))
            .is_ok()
    }
}

impl Sandbox for Wasm {
    fn perform(
        &self,
        request: &[u8],
        https: Box<dyn Https>,
        check: Check<'_>,
    ) -> Result<Vec<u8>, SandboxError> {
        if !self.health.admits(Instant::now()) {
            return Err(SandboxError::Suspended);
        }
        let mut memory = MemoryUse::new(self.health.clone());
        let result = self.plugin.instantiate().and_then(|mut instance| {
            memory.set(instance.memory_bytes());
            let answer = instance.perform(request, https)?;
            check(&answer).map_err(|error| PluginError::bad_output(error.to_string()))?;
            Ok(answer)
        });
        match &result {
            Ok(_) => {
                self.health.succeeded();
                if request.len() <= PROBE_BYTES {
                    self.known_good.get_or_init(|| request.to_vec());
                }
            }
            Err(error) => {
                let subject = subject(request);
                self.plugin.log_error(&format!("{}: {error}", subject.as_deref().unwrap_or("a call")));
                self.health.count(error, subject.as_deref());
                if !self.passes_probe() {
                    self.health.blame(Instant::now());
                }
            }
        }
        result.map_err(SandboxError::Plugin)
    }
}

/// Describes a request by its operation, and by the name of its object if it has one.
fn subject(request: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Subject {
        operation: String,
        name: Option<String>,
        id: Option<String>,
    }

    let Subject { operation, name, id } = serde_json::from_slice(request).ok()?;
    Some(name.or(id).map_or_else(|| operation.clone(), |name| format!("{operation} {name}")))
}

fn open(runtime: &Runtime, endpoints: &Endpoints, active: &ActivePlugin) -> Option<Cloud> {
    // It was linked when it was staged.
    let plugin = runtime.link(&active.compiled, active.options.clone()).ok()?;
    Some(Cloud {
        name: active.object.clone(),
        features: active.manifest().cloud.as_ref()?.features.clone(),
        endpoints: Arc::new(
            endpoints.gateway()?.cloud_endpoints(&active.object, &active.facts.spec.endpoints),
        ),
        sandbox: Box::new(Wasm { plugin, health: active.health.clone(), known_good: OnceLock::new() }),
    })
}

/// Publishes the active cloud plugins until the channel of sets closes.
pub(crate) async fn follow(
    runtime: Arc<Runtime>,
    endpoints: Arc<Endpoints>,
    mut sets: PluginSets,
    clouds: watch::Sender<BTreeMap<String, Arc<Cloud>>>,
) {
    let mut known: BTreeMap<u64, Arc<Cloud>> = BTreeMap::new();
    loop {
        let set = sets.borrow_and_update().clone();
        let each = |active: &Arc<ActivePlugin>| {
            let cloud = known
                .get(&active.revision)
                .cloned()
                .or_else(|| open(&runtime, &endpoints, active).map(Arc::new));
            Some((active.revision, cloud?))
        };
        let now: BTreeMap<_, _> = set.of_kind(Kind::Cloud).filter_map(each).collect();
        if !now.keys().eq(known.keys()) {
            clouds.send_replace(now.values().map(|cloud| (cloud.name.clone(), cloud.clone())).collect());
        }
        known = now;
        drop(set);
        if sets.changed().await.is_err() {
            return;
        }
    }
}
