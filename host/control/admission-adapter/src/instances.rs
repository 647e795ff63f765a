//! The instances of one revision, which all workers share.
//!
//! A worker borrows an instance for one call. Requests that do not overlap therefore need only one, however many threads
//! there are.

use orlop_plugin::admission::AdmissionWorld;
use orlop_plugin::{Plugin, PluginError, Slot};
use orlop_plugin_set::health::{Health, MemoryUse};
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An instance that is not used for this long can be dropped.
pub(super) const IDLE: Duration = Duration::from_secs(60);
/// The longest wait for an instance that another worker has.
const MAX_WAIT: Duration = Duration::from_millis(20);

/// The instances on which a call can run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Main,
    /// For requests that no client has sent, so that they do not change the state of a plugin.
    Side,
    /// For large requests. The instance is dropped after the call, because its memory never shrinks.
    Temporary,
}

struct Instance {
    slot: Slot<AdmissionWorld>,
    memory: MemoryUse,
    used: Instant,
}

#[derive(Default)]
struct Pool {
    /// The most recently used one is last.
    idle: Vec<Instance>,
    borrowed: usize,
    /// How long the latest instance took to start.
    startup: Duration,
}

pub(super) struct Instances {
    plugin: Arc<Plugin<AdmissionWorld>>,
    health: Arc<Health>,
    main: Mutex<Pool>,
    side: Mutex<Pool>,
    returned: [Condvar; 2],
}

impl Instances {
    pub(super) fn new(plugin: Arc<Plugin<AdmissionWorld>>, health: Arc<Health>) -> Self {
        Self { plugin, health, main: Mutex::default(), side: Mutex::default(), returned: Default::default() }
    }

    /// Starts with an instance that exists already.
    pub(super) fn of_slot(slot: Slot<AdmissionWorld>) -> Self {
        let instances = Self::new(slot.plugin().clone(), Arc::new(Health::new(Arc::default())));
        instances.main.lock().idle.push(instances.wrap(slot));
        instances
    }

    fn wrap(&self, slot: Slot<AdmissionWorld>) -> Instance {
        Instance { slot, memory: MemoryUse::new(self.health.clone()), used: Instant::now() }
    }

    const fn pool(&self, lane: Lane) -> Option<(&Mutex<Pool>, &Condvar)> {
        match lane {
            Lane::Main => Some((&self.main, &self.returned[0])),
            Lane::Side => Some((&self.side, &self.returned[1])),
            Lane::Temporary => None,
        }
    }

    /// Lends an instance to `call`, which can [clear](Slot::clear) it.
    ///
    /// # Errors
    /// Fails if the instance cannot start, or with the error of `call`.
    pub(super) fn lend<T>(
        &self,
        lane: Lane,
        call: impl FnOnce(&mut Slot<AdmissionWorld>) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        let Some((pool, returned)) = self.pool(lane) else {
            return call(&mut Slot::new(self.plugin.clone()));
        };
        let mut instance = take(pool, returned).unwrap_or_else(|| self.wrap(Slot::new(self.plugin.clone())));

        let began = Instant::now();
        let started = instance.slot.instance().map(|(_, is_new)| is_new);
        let startup = matches!(started, Ok(true)).then(|| began.elapsed());
        let result = started.and_then(|_| call(&mut instance.slot));

        instance.memory.set(instance.slot.memory_bytes());
        instance.used = Instant::now();
        let mut pool = pool.lock();
        pool.startup = startup.unwrap_or(pool.startup);
        pool.borrowed -= 1;
        pool.idle.push(instance);
        returned.notify_one();
        result
    }

    /// Drops the instances that no worker has.
    pub(super) fn clear(&self) {
        for pool in [&self.main, &self.side] {
            let idle = std::mem::take(&mut pool.lock().idle);
            drop(idle);
        }
    }

    /// Drops the instances that have been idle for long, and returns whether any remains. With `keeps_one`, the plugin
    /// keeps its state.
    pub(super) fn trim(&self, keeps_one: bool, now: Instant) -> bool {
        let mut has_any = false;
        for (pool, kept) in [(&self.main, usize::from(keeps_one)), (&self.side, 0)] {
            let mut pool = pool.lock();
            let old = pool.idle.iter().take_while(|instance| now >= instance.used + IDLE).count();
            let count = old.min(pool.idle.len().saturating_sub(kept));
            pool.idle.drain(..count);
            has_any |= !pool.idle.is_empty();
        }
        has_any
    }
}

/// Waits for another worker's instance for as long as starting a further one would take.
fn take(pool: &Mutex<Pool>, returned: &Condvar) -> Option<Instance> {
    let mut pool = pool.lock();
    let timeout = pool.startup.min(MAX_WAIT);
    returned.wait_while_for(&mut pool, |pool| pool.idle.is_empty() && pool.borrowed > 0, timeout);

    pool.borrowed += 1;
    pool.idle.pop()
}
