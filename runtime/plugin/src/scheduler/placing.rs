//! The calls of `placing` and `preemption`.

use super::calls::missing;
use super::check;
use super::world::{SchedulerWorld, bindings::exports::orlop::scheduler};
use super::{Decision, Placement, Pods, Verdict};
use crate::error::PluginError;
use crate::instance::Instance;
use crate::reserved_key;

/// The result codes of [`Instance::bind`].
pub mod bind {
    /// The host binds.
    pub const HOST: u32 = 0;
    /// The next plugin is asked.
    pub const NEXT: u32 = 1;
    /// The returned writes perform the binding.
    pub const WRITES: u32 = 2;
}

fn placing(world: &SchedulerWorld) -> wasmtime::Result<&scheduler::placing::Guest> {
    world.placing.as_ref().ok_or_else(|| missing("placing"))
}

fn preemption(world: &SchedulerWorld) -> wasmtime::Result<&scheduler::preemption::Guest> {
    world.preemption.as_ref().ok_or_else(|| missing("preemption"))
}

/// Every method fails like [`Instance::call`], and with [`PluginError::BadOutput`] if the result violates the
/// interface. Calling an interface that the plugin does not export also fails.
impl Instance<SchedulerWorld> {
    /// Reserves resources for a pod. The inner error is the plugin's own message.
    ///
    /// # Errors
    /// See above.
    pub fn reserve(&mut self, placement: &Placement<'_>) -> Result<Result<(), String>, PluginError> {
        let fields = &reserved_key::rename(placement.fields);
        let answer = self
            .call(|world, store| placing(world)?.call_reserve(store, Placement { fields, ..*placement }))?;
        Ok(answer.map_err(check::truncate_message))
    }

    /// Undoes [`Self::reserve`].
    ///
    /// # Errors
    /// See above.
    pub fn unreserve(&mut self, placement: &Placement<'_>) -> Result<Vec<Decision>, PluginError> {
        let fields = &reserved_key::rename(placement.fields);
        self.call_checked(
            |world, store| placing(world)?.call_unreserve(store, Placement { fields, ..*placement }),
            |_, answer| check::decisions(answer),
        )
    }

    /// Whether the pod may be bound now.
    ///
    /// # Errors
    /// See above.
    pub fn permit(&mut self, placement: &Placement<'_>) -> Result<(Verdict, Vec<Decision>), PluginError> {
        let fields = &reserved_key::rename(placement.fields);
        self.call_checked(
            |world, store| placing(world)?.call_permit(store, Placement { fields, ..*placement }),
            |_, (verdict, decisions)| Ok((check::verdict(verdict)?, check::decisions(decisions)?)),
        )
    }

    /// Returns the writes that must precede the binding.
    ///
    /// # Errors
    /// See above.
    pub fn pre_bind(&mut self, placement: &Placement<'_>) -> Result<(Verdict, Vec<Vec<u8>>), PluginError> {
        let fields = &reserved_key::rename(placement.fields);
        self.call_checked(
            |world, store| placing(world)?.call_pre_bind(store, Placement { fields, ..*placement }),
            |_, (verdict, writes)| Ok((check::verdict(verdict)?, check::writes(writes)?)),
        )
    }

    /// Returns one of the [`bind`] codes. Only [`bind::WRITES`] comes with writes.
    ///
    /// # Errors
    /// See above.
    pub fn bind(&mut self, placement: &Placement<'_>) -> Result<(u32, Vec<Vec<u8>>), PluginError> {
        let fields = &reserved_key::rename(placement.fields);
        self.call_checked(
            |world, store| placing(world)?.call_bind(store, Placement { fields, ..*placement }),
            |_, (code, writes)| match code {
                bind::HOST | bind::NEXT if writes.is_empty() => Ok((code, writes)),
                bind::WRITES if !writes.is_empty() => Ok((code, check::writes(writes)?)),
                bind::HOST..=bind::WRITES => {
                    Err(PluginError::bad_output(format!("bind with code {code} and {} writes", writes.len())))
                }
                _ => Err(PluginError::bad_output(format!("bind with the reserved code {code}"))),
            },
        )
    }

    /// Notifies the plugin that the pod is bound.
    ///
    /// # Errors
    /// See above.
    pub fn post_bind(&mut self, placement: &Placement<'_>) -> Result<(), PluginError> {
        let fields = &reserved_key::rename(placement.fields);
        self.call(|world, store| placing(world)?.call_post_bind(store, Placement { fields, ..*placement }))
    }

    /// Returns how many of `nodes` nodes to try for preemption. The inner error is the plugin's reason for trying none.
    ///
    /// # Errors
    /// See above.
    pub fn eligible(
        &mut self,
        pod: &[u8],
        nodes: u32,
        terminating: bool,
    ) -> Result<Result<u32, String>, PluginError> {
        let pod = &reserved_key::rename(pod);
        let answer =
            self.call(|world, store| preemption(world)?.call_eligible(store, pod, nodes, terminating))?;
        Ok(answer.map(|limit| limit.min(nodes)).map_err(check::truncate_message))
    }

    /// Returns the positions of the pods that may be evicted, ordered by candidate.
    ///
    /// # Errors
    /// See above.
    pub fn victims(&mut self, pod: &[u8], pods: &Pods<'_>) -> Result<Vec<u32>, PluginError> {
        let pod = &reserved_key::rename(pod);
        self.call_checked(
            |world, store| preemption(world)?.call_victims(store, pod, pods.clone()),
            |_, answer| check::victims(answer, pods),
        )
    }

    /// The best candidate.
    ///
    /// # Errors
    /// See above.
    pub fn choose(&mut self, pod: &[u8], victims: &Pods<'_>) -> Result<u32, PluginError> {
        let pod = &reserved_key::rename(pod);
        let candidates = victims.offsets.len().saturating_sub(1);
        self.call_checked(
            |world, store| preemption(world)?.call_choose(store, pod, victims.clone()),
            |_, best| {
                if (best as usize) < candidates {
                    return Ok(best);
                }
                Err(PluginError::bad_output(format!("candidate {best} of {candidates}")))
            },
        )
    }
}
