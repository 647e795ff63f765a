//! The exports of a scheduler plugin: `plugin`, and the optional interfaces.

use super::Evaluation;
use crate::compile::chain;
use crate::error::PluginError;
use crate::instance::{HostState, Store, World, exported};
use crate::manifest::{Kind, Manifest};
use std::collections::HashSet;
use wasmtime::component::{InstancePre, TypedFunc};

pub(super) mod bindings {
    #![allow(missing_docs, unreachable_pub, dead_code, reason = "generated")]
    wasmtime::component::bindgen!({
        path: "../../wit/scheduler",
        world: "scheduler-full",
        ownership: Borrowing { duplicate_if_necessary: false },
    });
}

use bindings::exports::orlop::scheduler::{
    devices, objects, overlay, placing, plugin, preemption, queue, rebalancing,
};

const PLUGIN: &str = "orlop:scheduler/plugin@2.0.0";

pub(super) const READS: &str = "orlop:extensions/reads@1.0.0";
pub(super) const EVALUATIONS: &str = "orlop:extensions/evaluations@1.0.0";

type ReadPaths = TypedFunc<(u32,), (Vec<Vec<String>>,)>;

/// The world of scheduler plugins.
pub struct SchedulerWorld {
    pub(super) plugin: plugin::Guest,
    pub(super) overlay: Option<overlay::Guest>,
    pub(super) objects: Option<objects::Guest>,
    pub(super) queue: Option<queue::Guest>,
    pub(super) placing: Option<placing::Guest>,
    pub(super) preemption: Option<preemption::Guest>,
    pub(super) rebalancing: Option<rebalancing::Guest>,
    pub(super) devices: Option<devices::Guest>,
    pub(super) reads: Option<ReadPaths>,
    pub(super) evaluations: Option<TypedFunc<(), (Evaluation,)>>,
    /// The number of watches in the manifest.
    pub(super) watches: usize,
    /// The number of slots in the node table at the last `sync`.
    pub(super) slots: usize,
    /// Classes that are prepared and not released.
    pub(super) classes: HashSet<u32>,
}

fn incompatible(message: String) -> PluginError {
    PluginError::Incompatible { message }
}

fn exports<T>(pre: &InstancePre<T>, interface: &str) -> bool {
    pre.component().get_export_index(None, interface).is_some()
}

/// Lists each optional interface with its name, whether it is fully exported, and the manifest entry that requires it.
fn optional(
    pre: &InstancePre<HostState>,
    manifest: &Manifest,
) -> [(&'static str, wasmtime::Result<()>, Option<String>); 7] {
    let section = manifest.scheduler.as_ref();
    let hook = |names: &[&str]| {
        let hooks = section.map(|s| s.hooks.as_slice()).unwrap_or_default();
        let hook = hooks.iter().find(|hook| names.contains(&hook.as_str()))?;
        Some(format!("hook `{hook}`"))
    };
    let watches = section.filter(|s| !s.watches.is_empty()).map(|_| "`watches`".to_owned());
    [
        ("overlay", overlay::GuestIndices::new(pre).map(drop), hook(&["overlay"])),
        ("objects", objects::GuestIndices::new(pre).map(drop), watches),
        ("queue", queue::GuestIndices::new(pre).map(drop), hook(&["pre-enqueue", "queue-sort"])),
        (
            "placing",
            placing::GuestIndices::new(pre).map(drop),
            hook(&["reserve", "permit", "pre-bind", "bind", "post-bind"]),
        ),
        ("preemption", preemption::GuestIndices::new(pre).map(drop), hook(&["post-filter"])),
        ("rebalancing", rebalancing::GuestIndices::new(pre).map(drop), hook(&["rebalance"])),
        ("devices", devices::GuestIndices::new(pre).map(drop), hook(&["offer-devices", "score-devices"])),
    ]
}

impl World for SchedulerWorld {
    const KIND: Kind = Kind::Scheduler;

    fn check(pre: &InstancePre<HostState>, manifest: &Manifest) -> Result<(), PluginError> {
        if !exports(pre, PLUGIN) {
            let message = format!(
                "the manifest names world {}, but the plugin does not export {PLUGIN}",
                manifest.world
            );
            return Err(incompatible(message));
        }

        plugin::GuestIndices::new(pre).map_err(|e| incompatible(chain(&e)))?;
        for (interface, present, wanted_by) in optional(pre, manifest) {
            if let (Err(error), Some(by)) = (present, wanted_by) {
                let message = format!(
                    "the manifest declares {by}, which needs the interface orlop:scheduler/{interface}@2: {}",
                    chain(&error)
                );
                return Err(incompatible(message));
            }
        }
        Ok(())
    }

    fn new(
        store: &mut Store,
        instance: &wasmtime::component::Instance,
        manifest: &Manifest,
    ) -> wasmtime::Result<Self> {
        /// Looks up the exports of an optional interface.
        macro_rules! find {
            ($pre:expr, $interface:ident) => {
                match $interface::GuestIndices::new(&$pre) {
                    Ok(found) => Some(found.load(&mut *store, instance)?),
                    Err(_) => None,
                }
            };
        }
        let pre = instance.instance_pre(&*store);
        let plugin = plugin::GuestIndices::new(&pre)?.load(&mut *store, instance)?;
        Ok(Self {
            plugin,
            overlay: find!(pre, overlay),
            objects: find!(pre, objects),
            queue: find!(pre, queue),
            placing: find!(pre, placing),
            preemption: find!(pre, preemption),
            rebalancing: find!(pre, rebalancing),
            devices: find!(pre, devices),
            reads: exports(&pre, READS).then(|| exported(store, instance, READS, "paths")).transpose()?,
            evaluations: exports(&pre, EVALUATIONS)
                .then(|| exported(store, instance, EVALUATIONS, "latest"))
                .transpose()?,
            watches: manifest.scheduler.as_ref().map_or(0, |section| section.watches.len()),
            slots: 0,
            classes: HashSet::new(),
        })
    }
}
