//! The calls of `plugin`, `overlay`, `objects` and `queue`.

use super::check;
use super::world::SchedulerWorld;
use super::{Change, Delta, Explanation, Prepared, Synced};
use crate::error::PluginError;
use crate::instance::Instance;
use crate::reserved_key;

/// Bits of [`Prepared::flags`].
pub mod prepared {
    /// Every node passes.
    pub const SKIP_FILTER: u32 = 1;
    /// The score is 0 everywhere.
    pub const SKIP_SCORE: u32 = 1 << 1;
    /// No node fits, whatever its state.
    pub const REJECTED: u32 = 1 << 2;
    /// With [`REJECTED`]: evicting pods cannot help.
    pub const UNRESOLVABLE: u32 = 1 << 3;
    /// The answer depends on watched objects.
    pub const READS_OBJECTS: u32 = 1 << 4;
    /// The hooks of `placing` are not to be called.
    pub const SKIP_PLACING: u32 = 1 << 5;
    /// The two skip flags remain valid until the class becomes stale.
    pub const UNTIL_STALE: u32 = 1 << 6;

    pub(in crate::scheduler) const KNOWN: u32 = (1 << 7) - 1;
}

/// The error for calling an interface that the plugin does not export. The adapters never do that.
pub(super) fn missing(interface: &str) -> wasmtime::Error {
    wasmtime::Error::msg(format!("the plugin does not export orlop:scheduler/{interface}@2"))
}

/// Renames the reserved key in the dictionaries, whose entries include the JSON of placed pods.
fn without_reserved_key<R>(delta: &Delta<'_>, call: impl FnOnce(&Delta<'_>) -> R) -> R {
    let mut entries = delta.dictionaries.iter().flat_map(|dictionary| dictionary.entries);
    if !entries.any(|entry| reserved_key::is_in(entry.as_bytes())) {
        return call(delta);
    }

    let rename = |entry: &&str| String::from_utf8_lossy(&reserved_key::rename(entry.as_bytes())).into_owned();
    let owned: Vec<Vec<String>> =
        delta.dictionaries.iter().map(|d| d.entries.iter().map(rename).collect()).collect();
    let borrowed: Vec<Vec<&str>> =
        owned.iter().map(|entries| entries.iter().map(String::as_str).collect()).collect();

    let mut dictionaries = delta.dictionaries.to_vec();
    for (dictionary, entries) in dictionaries.iter_mut().zip(&borrowed) {
        dictionary.entries = entries;
    }
    call(&Delta { dictionaries: &dictionaries, ..*delta })
}

impl SchedulerWorld {
    /// Returns the number of results expected for `rows`.
    const fn expected_len(&self, rows: &[u32]) -> usize {
        if rows.is_empty() { self.slots } else { rows.len() }
    }
}

/// Every method fails like [`Instance::call`], and with [`PluginError::BadOutput`] if the result violates the
/// interface. Calling an interface that the plugin does not export also fails.
impl Instance<SchedulerWorld> {
    /// Brings the mirror up to date. The checksum is not checked here.
    ///
    /// # Errors
    /// See above.
    pub fn sync(&mut self, delta: &Delta<'_>) -> Result<Synced, PluginError> {
        let synced = self.call_checked(
            |world, store| without_reserved_key(delta, |delta| world.plugin.call_sync(store, delta.clone())),
            |world, Synced { checksum, stale }| {
                Ok(Synced { checksum, stale: check::stale(stale, &world.classes)? })
            },
        )?;
        self.world_mut().slots = delta.slots as usize;
        Ok(synced)
    }

    /// Prepares a class. The inner error is the plugin's own message.
    ///
    /// # Errors
    /// See above.
    pub fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Result<Prepared, String>, PluginError> {
        let pod = &reserved_key::rename(pod);
        let answer = self.call_checked(
            |world, store| world.plugin.call_prepare(store, class, pod),
            |_, answer| match answer {
                Ok(prepared) => check::prepared(prepared).map(Ok),
                Err(message) => Ok(Err(check::truncate_message(message))),
            },
        )?;
        self.world_mut().classes.insert(class);
        Ok(answer)
    }

    /// Forgets a class.
    ///
    /// # Errors
    /// See above.
    pub fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.world_mut().classes.remove(&class);
        self.call(|world, store| world.plugin.call_release(store, class))
    }

    /// Returns which rows fit. Empty `rows` means all slots. Bits beyond the last row are clear.
    ///
    /// # Errors
    /// See above.
    pub fn filter(&mut self, class: u32, rows: &[u32]) -> Result<Vec<u64>, PluginError> {
        self.call_checked(
            |world, store| world.plugin.call_filter(store, class, rows),
            |world, answer| check::bits(answer, world.expected_len(rows)),
        )
    }

    /// Returns a score per row. Empty `rows` means all slots.
    ///
    /// # Errors
    /// See above.
    pub fn score(&mut self, class: u32, rows: &[u32]) -> Result<Vec<u8>, PluginError> {
        self.call_checked(
            |world, store| world.plugin.call_score(store, class, rows),
            |world, answer| check::scores(answer, world.expected_len(rows)),
        )
    }

    /// Returns a raw score per row. Empty `rows` means all slots.
    ///
    /// # Errors
    /// See above.
    pub fn score_raw(&mut self, class: u32, rows: &[u32]) -> Result<Vec<i64>, PluginError> {
        self.call_checked(
            |world, store| world.plugin.call_score_raw(store, class, rows),
            |world, answer| check::scores(answer, world.expected_len(rows)),
        )
    }

    /// A score per slot.
    ///
    /// # Errors
    /// See above.
    pub fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        self.call_checked(
            |world, store| world.plugin.call_normalize(store, class, feasible, raw),
            |world, answer| check::scores(answer, world.slots),
        )
    }

    /// Why rows were rejected.
    ///
    /// # Errors
    /// See above.
    pub fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        self.call_checked(
            |world, store| world.plugin.call_explain(store, class, rows),
            |_, answer| check::explanation(answer, rows.len()),
        )
    }

    /// Like [`Self::filter`] for the rows of `delta`, as if they had the values in `delta`.
    ///
    /// # Errors
    /// See above.
    pub fn overlay(&mut self, class: u32, delta: &Delta<'_>) -> Result<Vec<u64>, PluginError> {
        self.call_checked(
            |world, store| {
                let guest = world.overlay.as_ref().ok_or_else(|| missing("overlay"))?;
                without_reserved_key(delta, |delta| guest.call_filter(store, class, delta.clone()))
            },
            |_, answer| check::bits(answer, delta.rows.len()),
        )
    }

    /// Sends changes of watched objects. Returns the stale classes, like [`Synced::stale`].
    ///
    /// # Errors
    /// See above.
    pub fn update_objects(&mut self, full: bool, changes: &[Change<'_>]) -> Result<Vec<u32>, PluginError> {
        let objects: Vec<_> = changes.iter().map(|change| reserved_key::rename(change.object)).collect();
        let changes: Vec<_> =
            changes.iter().zip(&objects).map(|(change, object)| Change { object, ..*change }).collect();

        self.call_checked(
            |world, store| {
                world.objects.as_ref().ok_or_else(|| missing("objects"))?.call_update(store, full, &changes)
            },
            |world, answer| check::stale(answer, &world.classes),
        )
    }

    /// Returns the reason if the pod must not be scheduled yet.
    ///
    /// # Errors
    /// See above.
    pub fn pre_enqueue(&mut self, pod: &[u8]) -> Result<Option<String>, PluginError> {
        let pod = &reserved_key::rename(pod);
        let answer = self.call(|world, store| {
            world.queue.as_ref().ok_or_else(|| missing("queue"))?.call_pre_enqueue(store, pod)
        })?;
        Ok(answer.map(check::truncate_message))
    }

    /// Returns the key that orders the pod in the queue.
    ///
    /// # Errors
    /// See above.
    pub fn sort_key(&mut self, pod: &[u8]) -> Result<Vec<i64>, PluginError> {
        let pod = &reserved_key::rename(pod);
        self.call_checked(
            |world, store| world.queue.as_ref().ok_or_else(|| missing("queue"))?.call_sort_key(store, pod),
            |_, key| match key.len() {
                0..=check::MAX_KEY => Ok(key),
                long => Err(PluginError::bad_output(format!(
                    "the sort key has {long} numbers, more than {}",
                    check::MAX_KEY
                ))),
            },
        )
    }
}
