//! The calls of `rebalancing`.

use super::calls::missing;
use super::world::{SchedulerWorld, bindings::exports::orlop::scheduler};
use super::{Proposal, RebalanceLimits, check};
use crate::error::PluginError;
use crate::instance::Instance;
use crate::reserved_key;

fn rebalancing(world: &SchedulerWorld) -> wasmtime::Result<&scheduler::rebalancing::Guest> {
    world.rebalancing.as_ref().ok_or_else(|| missing("rebalancing"))
}

/// Every method fails like [`Instance::call`]. Calling an interface that the plugin does not export also fails.
impl Instance<SchedulerWorld> {
    /// Returns the limits on rebalancing. The scheduler checks their ranges.
    ///
    /// # Errors
    /// See above.
    pub fn rebalance_settings(&mut self) -> Result<RebalanceLimits, PluginError> {
        self.call(|world, store| rebalancing(world)?.call_settings(store))
    }

    /// Whether a running pod may move. The inner error is the plugin's reason why it stays.
    ///
    /// # Errors
    /// See above.
    pub fn movable(&mut self, pod: &[u8]) -> Result<Result<(), String>, PluginError> {
        let pod = &reserved_key::rename(pod);
        let answer = self.call(|world, store| rebalancing(world)?.call_movable(store, pod))?;
        Ok(answer.map_err(check::truncate_message))
    }

    /// Whether a move is worth an eviction. The inner error is the plugin's reason why the pod stays.
    ///
    /// # Errors
    /// See above.
    pub fn approve_move(
        &mut self,
        pod: &[u8],
        proposal: &Proposal<'_>,
    ) -> Result<Result<(), String>, PluginError> {
        let pod = &reserved_key::rename(pod);
        let answer =
            self.call(|world, store| rebalancing(world)?.call_approve_move(store, pod, proposal.clone()))?;
        Ok(answer.map_err(check::truncate_message))
    }
}
