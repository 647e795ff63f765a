//! Keeps the authors of plugins from filling the store with PluginChunks, to which no ResourceQuota applies.
//!
//! Users who may delete all chunks are exempt, so that an administrator can always upload a module.

use orlop_admission::change::WriteRequest;
use orlop_admission::metadata;
use orlop_admission::target::Target;
use orlop_apimachinery::json::list;
use orlop_apimachinery::user::GROUP_MASTERS;
use orlop_apimachinery::{Gvr, Status, UserInfo};
use orlop_auth::authz::{Attributes, Authorizer, Decision};
use orlop_cacher::cache::WatchCache;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum size of all chunks, as JSON.
const MAX_TOTAL_BYTES: usize = 512 << 20;
/// What a smaller chunk counts as. This limits their number.
const MIN_BYTES: usize = 128 << 10;
/// How long an admitted write counts even if it is not in the cache. Longer than a request can last.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(65);

pub(super) struct ChunkAdmission {
    cache: Arc<WatchCache>,
    authorizer: Arc<dyn Authorizer>,
    quota: ChunkQuota,
}

/// The limits for users who are not exempt.
#[derive(Default)]
pub struct ChunkQuota {
    reservations: Mutex<Reservations>,
}

/// The size and the expiry of the writes that this master has recently admitted, by name.
#[derive(Default)]
struct Reservations(HashMap<String, (usize, Instant)>);

pub(super) fn applies(user: &UserInfo, target: &Target<'_>) -> bool {
    let gvr = &target.row.gvr;
    gvr.resource == "pluginchunks" && gvr.group == "orlop.dev" && !user.in_group(GROUP_MASTERS)
}

impl ChunkAdmission {
    pub(super) fn new(cache: Arc<WatchCache>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { cache, authorizer, quota: ChunkQuota::default() }
    }

    pub(super) async fn check(
        &self,
        user: &UserInfo,
        target: &Target<'_>,
        write: &WriteRequest<'_>,
        new: &Value,
    ) -> Result<(), Status> {
        let gvr = &target.row.gvr;
        let delete = Attributes {
            verb: "delete",
            group: &gvr.group,
            version: &gvr.version,
            resource: &gvr.resource,
            ..Attributes::default()
        };
        if matches!(self.authorizer.authorize(user, &delete).await, Decision::Allow(_)) {
            return Ok(());
        }

        let chunks = self.cache.require(target.row)?.all();
        let stored = chunks.iter().map(|chunk| (chunk.object().name(), chunk.object().size())).collect();
        self.quota.check(gvr, new, write.change.old(), stored)
    }
}

impl ChunkQuota {
    /// Reserves space for a write. `stored` has the size of each existing chunk as JSON, by name.
    ///
    /// # Errors
    /// 403 if the chunk does not fit, or has finalizers.
    pub fn check(
        &self,
        gvr: &Gvr,
        new: &Value,
        old: Option<&Value>,
        stored: HashMap<&str, usize>,
    ) -> Result<(), Status> {
        let name = metadata::text(new, "name");
        if !list(&new["metadata"]["finalizers"]).is_empty() {
            return Err(Status::forbidden(
                gvr,
                name,
                "finalizers need the permission to delete PluginChunks",
            ));
        }

        let size = new.to_string().len();
        let grows = old.is_none_or(|old| size > old.to_string().len());
        if !grows {
            return Ok(());
        }

        if self.reservations.lock().reserve(stored, name, size, Instant::now()) {
            return Ok(());
        }

        let why = format!(
            "all PluginChunks together would exceed {} MiB; wait until the unused ones are deleted, or ask an \
             administrator to delete them or to upload the module",
            MAX_TOTAL_BYTES >> 20
        );
        Err(Status::forbidden(gvr, name, &why))
    }
}

impl Reservations {
    /// Returns `false` if the write does not fit beside the `stored` sizes and the other writes.
    fn reserve(&mut self, stored: HashMap<&str, usize>, name: &str, size: usize, now: Instant) -> bool {
        self.0.retain(|_, (_, expiry)| *expiry > now);

        let mut sizes = stored;
        let reserved = self.0.iter().map(|(name, (size, _))| (name.as_str(), *size));
        for (name, size) in reserved.chain([(name, size)]) {
            let largest = sizes.entry(name).or_default();
            *largest = size.max(*largest);
        }
        if sizes.values().map(|size| MIN_BYTES.max(*size)).sum::<usize>() > MAX_TOTAL_BYTES {
            return false;
        }

        let size = sizes[name];
        self.0.insert(name.to_owned(), (size, now + RESERVATION_TIMEOUT));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_in_flight_count_once_until_they_expire() {
        let stored = HashMap::from([("old", MAX_TOTAL_BYTES - MIN_BYTES)]);
        let mut reservations = Reservations::default();
        let mut reserve = |name, size, now| reservations.reserve(stored.clone(), name, size, now);
        let now = Instant::now();

        assert!(reserve("a", 1, now));
        assert!(reserve("a", MIN_BYTES, now));
        assert!(!reserve("a", MIN_BYTES + 1, now));
        assert!(!reserve("b", 1, now));
        assert!(reserve("b", 1, now + RESERVATION_TIMEOUT));
    }
}
