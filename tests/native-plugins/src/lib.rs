//! The built-in scheduler plugins without WebAssembly, behind the same traits.
#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use orlop_scheduler::framework::{
    Binder, Call, CandidatePods, Decision, Delta, Descriptor, Explanation, ObjectChange, Placement,
    PluginError, PluginFactory, Prepared, Proposal, Reason, RebalanceSettings, Reply, Rows, SchedulerPlugin,
    Stale, Supervised, Synced, Verdict,
};
use orlop_sdk::scheduler as sdk;
use orlop_sdk::scheduler::{BatchPlugin, PerNode};
use serde_json::Value;

type Make = fn(&[u8]) -> Result<Box<dyn BatchPlugin + Send>, String>;

fn make<P: BatchPlugin + Send>(args: &[u8]) -> Result<Box<dyn BatchPlugin + Send>, String> {
    Ok(Box::new(P::new(args)?))
}

macro_rules! builtin {
    ($directory:literal, $plugin:ty) => {
        (
            include_str!(concat!("../../../plugins/builtin/", $directory, "/manifest.json")),
            make::<$plugin> as Make,
        )
    };
}

fn builtins() -> [(&'static str, Make); 24] {
    [
        builtin!(
            "scheduler/src/scheduling_gates",
            orlop_builtin_scheduler::scheduling_gates::SchedulingGates
        ),
        builtin!("scheduler/src/priority_sort", orlop_builtin_scheduler::priority_sort::PrioritySort),
        builtin!(
            "scheduler/src/node_unschedulable",
            orlop_builtin_scheduler::node_unschedulable::NodeUnschedulable
        ),
        builtin!("scheduler/src/node_name", PerNode<orlop_builtin_scheduler::node_name::NodeName>),
        builtin!(
            "scheduler/src/taint_toleration",
            orlop_builtin_scheduler::taint_toleration::TaintToleration
        ),
        builtin!("scheduler/src/node_affinity", orlop_builtin_scheduler::node_affinity::NodeAffinity),
        builtin!("scheduler/src/node_ports", orlop_builtin_scheduler::node_ports::NodePorts),
        builtin!(
            "scheduler/src/node_resources_fit",
            orlop_builtin_scheduler::node_resources_fit::NodeResourcesFit
        ),
        builtin!(
            "scheduler/src/volume_restrictions",
            orlop_builtin_scheduler::volume_restrictions::VolumeRestrictions
        ),
        builtin!(
            "scheduler/src/node_volume_limits",
            orlop_builtin_scheduler::node_volume_limits::NodeVolumeLimits
        ),
        builtin!("scheduler/src/volume_binding", orlop_builtin_scheduler::volume_binding::VolumeBinding),
        builtin!("scheduler/src/volume_zone", orlop_builtin_scheduler::volume_zone::VolumeZone),
        builtin!(
            "scheduler/src/pod_topology_spread",
            orlop_builtin_scheduler::pod_topology_spread::PodTopologySpread
        ),
        builtin!(
            "scheduler/src/inter_pod_affinity",
            orlop_builtin_scheduler::inter_pod_affinity::InterPodAffinity
        ),
        builtin!("dynamic-resources", orlop_plugin_dynamic_resources::DynamicResources),
        builtin!(
            "scheduler/src/default_preemption",
            orlop_builtin_scheduler::default_preemption::DefaultPreemption
        ),
        builtin!(
            "scheduler/src/node_resources_balanced_allocation",
            orlop_builtin_scheduler::node_resources_balanced_allocation::NodeResourcesBalancedAllocation
        ),
        builtin!("scheduler/src/image_locality", orlop_builtin_scheduler::image_locality::ImageLocality),
        builtin!("scheduler/src/default_binder", orlop_builtin_scheduler::default_binder::DefaultBinder),
        builtin!(
            "scheduler/src/node_declared_features",
            orlop_builtin_scheduler::node_declared_features::NodeDeclaredFeatures
        ),
        builtin!(
            "scheduler/src/node_disk_pressure",
            orlop_builtin_scheduler::node_disk_pressure::NodeDiskPressure
        ),
        builtin!("scheduler/src/gpu_packing", orlop_builtin_scheduler::gpu_packing::GpuPacking),
        builtin!("scheduler/src/node_load", orlop_builtin_scheduler::node_load::NodeLoad),
        builtin!("scheduler/src/rebalancer", orlop_builtin_scheduler::rebalancer::Rebalancer),
    ]
}

/// The built-in plugins.
#[derive(Clone, Copy, Debug)]
pub struct Builtin;

impl PluginFactory for Builtin {
    fn names(&self) -> Vec<String> {
        builtins().iter().map(|(manifest, _)| descriptor(manifest).name).collect()
    }

    fn open(&self, name: &str, args: &Value) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
        let found = builtins().into_iter().find(|(manifest, _)| descriptor(manifest).name == name);
        let (manifest, make) = found.ok_or_else(|| PluginError::Refused { message: format!("no {name}") })?;
        let args = args.to_string().into_bytes();
        let plugin = make(&args).map_err(|message| PluginError::Refused { message })?;
        Ok(Box::new(Native { descriptor: descriptor(manifest), args, plugin, make }))
    }
}

fn descriptor(manifest: &str) -> Descriptor {
    let manifest: Value = serde_json::from_str(manifest).unwrap();
    Descriptor::from_manifest(manifest["name"].as_str().unwrap(), &manifest["scheduler"]).unwrap()
}

struct Native {
    descriptor: Descriptor,
    args: Vec<u8>,
    plugin: Box<dyn BatchPlugin + Send>,
    make: Make,
}

fn rows(rows: Rows<'_>) -> &[u32] {
    match rows {
        Rows::All => &[],
        Rows::Some(rows) => rows,
    }
}

fn reason(r: sdk::Reason) -> Reason {
    Reason { text: r.text, unresolvable: r.unresolvable }
}

fn refused(message: String) -> PluginError {
    PluginError::Refused { message }
}

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

fn stale(stale: sdk::Stale) -> Stale {
    Stale::from_wire(stale.into_wire())
}

fn placement(p: &Placement) -> sdk::Placement {
    sdk::Placement {
        pod: p.pod,
        namespace: p.namespace.to_string(),
        name: p.name.to_string(),
        uid: p.uid.to_string(),
        fields: json(&p.fields),
        slot: p.slot,
        node: p.node.to_string(),
    }
}

fn decisions(decisions: Vec<sdk::Decision>) -> Vec<Decision> {
    decisions.into_iter().map(|d| Decision { pod: d.pod, rejected: d.rejected }).collect()
}

fn verdict(verdict: sdk::Verdict) -> Verdict {
    match verdict {
        sdk::Verdict::Allow => Verdict::Allow,
        sdk::Verdict::Wait { timeout, message } => Verdict::Wait { timeout, message },
        sdk::Verdict::Reject { message } => Verdict::Reject { message },
    }
}

fn encode(writes: &[sdk::Write]) -> Vec<Vec<u8>> {
    writes.iter().map(|write| serde_json::to_vec(write).unwrap()).collect()
}

fn candidates(pods: &CandidatePods) -> sdk::CandidatePods {
    sdk::CandidatePods {
        offsets: pods.offsets.clone(),
        priorities: pods.priorities.clone(),
        started: pods.started.clone(),
        violating: pods.violating.clone(),
        terminating: pods.terminating.clone(),
    }
}

/// The delta as the SDK sees it.
pub fn convert(delta: &Delta) -> sdk::Delta {
    let dictionary = |d: &orlop_scheduler::framework::DictionaryDelta| sdk::DictionaryDelta {
        dictionary: d.dictionary,
        first: d.first,
        entries: d.entries.clone(),
    };
    sdk::Delta {
        full: delta.full,
        slots: delta.slots,
        rows: delta.rows.clone(),
        live: delta.live.clone(),
        dictionaries: delta.dictionaries.iter().map(dictionary).collect(),
        s64_columns: delta.s64_columns.iter().map(|c| (c.column, c.values.clone())).collect(),
        u32_columns: delta.u32_columns.iter().map(|c| (c.column, c.values.clone())).collect(),
        list_columns: delta
            .list_columns
            .iter()
            .map(|c| (c.column, sdk::ListCells { offsets: c.offsets.clone(), values: c.values.clone() }))
            .collect(),
    }
}

impl Supervised for Native {}

impl SchedulerPlugin for Native {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        self.plugin = (self.make)(&self.args).map_err(|message| PluginError::Refused { message })?;
        Ok(())
    }

    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        let synced = self.plugin.sync(convert(delta));
        Ok(Synced { checksum: synced.checksum, stale: stale(synced.stale) })
    }

    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        let pod: Value = serde_json::from_slice(pod).unwrap();
        let prepared =
            self.plugin.prepare(class, &pod).map_err(|message| PluginError::Refused { message })?;
        Ok(Prepared {
            skip_filter: prepared.skip_filter,
            skip_score: prepared.skip_score,
            skip_placing: prepared.skip_placing,
            until_stale: prepared.until_stale,
            reads_objects: prepared.reads_objects,
            rejected: prepared.rejected.map(reason),
        })
    }

    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.plugin.release(class);
        Ok(())
    }

    fn filter(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        Ok(self.plugin.filter(class, rows(asked)))
    }

    fn score(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        Ok(self.plugin.score(class, rows(asked)))
    }

    fn score_raw(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        Ok(self.plugin.score_raw(class, rows(asked)))
    }

    fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        Ok(self.plugin.normalize(class, feasible, raw))
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        let e = self.plugin.explain(class, rows);
        Ok(Explanation {
            reasons: e.reasons.into_iter().map(reason).collect(),
            offsets: e.offsets,
            refs: e.refs,
        })
    }

    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        Ok(self.plugin.overlay(class, convert(delta)))
    }

    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        let change = |c: &ObjectChange| sdk::ObjectChange {
            watch: c.watch,
            namespace: c.namespace.to_string(),
            name: c.name.to_string(),
            object: (!c.object.is_empty()).then(|| json(&c.object)),
        };
        Ok(stale(self.plugin.objects(full, changes.iter().map(change).collect())))
    }

    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        Ok(match call {
            Call::PreEnqueue { pod } => Reply::PreEnqueue(self.plugin.pre_enqueue(&json(pod))),
            Call::SortKey { pod } => Reply::SortKey(self.plugin.sort_key(&json(pod))),
            Call::OfferDevices { pod, slot } => Reply::OfferDevices(
                serde_json::to_vec(&self.plugin.offer_devices(&json(pod), slot)).unwrap_or_default(),
            ),
            Call::ScoreDevices { pod, slot, offer } => Reply::ScoreDevices(self.plugin.score_devices(
                &json(pod),
                slot,
                &serde_json::from_slice::<Vec<_>>(offer).unwrap_or_default(),
            )),
            Call::PreferDevices { pod, order } => {
                self.plugin.prefer_devices(&json(pod), order.to_vec());
                Reply::PreferDevices(())
            }
            Call::Reserve { placement: p } => {
                Reply::Reserve(self.plugin.reserve(placement(p)).map_err(refused)?)
            }
            Call::Unreserve { placement: p } => {
                Reply::Unreserve(decisions(self.plugin.unreserve(placement(p))))
            }
            Call::Permit { placement: p } => {
                let (answer, others) = self.plugin.permit(placement(p));
                Reply::Permit((verdict(answer), decisions(others)))
            }
            Call::PreBind { placement: p } => {
                let (answer, writes) = self.plugin.pre_bind(placement(p));
                Reply::PreBind((verdict(answer), encode(&writes)))
            }
            Call::Bind { placement: p } => Reply::Bind(match self.plugin.bind(placement(p)) {
                sdk::Binder::Host => Binder::Host,
                sdk::Binder::Next => Binder::Next,
                sdk::Binder::Writes(writes) => Binder::Writes(encode(&writes)),
            }),
            Call::PostBind { placement: p } => {
                self.plugin.post_bind(placement(p));
                Reply::PostBind(())
            }
            Call::Eligible { pod, nodes, terminating } => {
                Reply::Eligible(self.plugin.eligible(&json(pod), nodes, terminating))
            }
            Call::Victims { pod, pods } => Reply::Victims(self.plugin.victims(&json(pod), &candidates(pods))),
            Call::Choose { pod, victims } => {
                Reply::Choose(self.plugin.choose(&json(pod), &candidates(victims)))
            }
            Call::RebalanceSettings {} => {
                let sdk::RebalanceSettings {
                    interval_seconds,
                    min_age_seconds,
                    max_pods,
                    max_evictions,
                    dry_run,
                } = self.plugin.rebalance_settings();
                Reply::RebalanceSettings(RebalanceSettings {
                    interval_seconds,
                    min_age_seconds,
                    max_pods,
                    max_evictions,
                    dry_run,
                })
            }
            Call::Movable { pod } => Reply::Movable(self.plugin.movable(&json(pod))),
            Call::ApproveMove { pod, proposal } => {
                let Proposal { source, target, source_score, target_score, rejected_by } = proposal.clone();
                let proposal = sdk::Proposal { source, target, source_score, target_score, rejected_by };
                Reply::ApproveMove(self.plugin.approve_move(&json(pod), &proposal))
            }
        })
    }
}
