//! A bounded cache of look-ups. An expired entry is never used.

use super::ImageError;
use crate::keyed::Keyed;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

const MAX_ENTRIES: usize = 1024;
/// The lifetime of errors and negative results.
const NEGATIVE_TTL: Duration = Duration::from_secs(3);

pub(super) struct Cache<T> {
    ttl: Duration,
    is_positive: fn(&T) -> bool,
    entries: Mutex<HashMap<String, Entry<T>>>,
    loading: Keyed<tokio::sync::Mutex<()>>,
}

struct Entry<T> {
    result: Result<T, ImageError>,
    expiry: Instant,
}

impl<T: Clone> Cache<T> {
    pub(super) fn new(ttl: Duration, is_positive: fn(&T) -> bool) -> Self {
        Self { ttl, is_positive, entries: Mutex::default(), loading: Keyed::default() }
    }

    /// Cancel-safe: the next waiting caller takes over.
    ///
    /// Results are shared between namespaces, but a load in progress is shared only within one. Otherwise a namespace
    /// would wait in the queue of another.
    pub(super) async fn get_or_load(
        &self,
        key: &str,
        namespace: &str,
        load: impl Future<Output = Result<T, ImageError>>,
    ) -> Result<T, ImageError> {
        let flight_key = format!("{namespace}/{key}");
        let flight = self.loading.get(&flight_key, Default::default);
        let _loading = flight.lock().await;
        if let Some(entry) = self.entries.lock().get(key).filter(|entry| entry.expiry > Instant::now()) {
            return entry.result.clone();
        }

        let result = load.await;
        let ttl = match &result {
            Err(error) if error.is_throttled() => return result,
            Ok(value) if (self.is_positive)(value) => self.ttl,
            _ => self.ttl.min(NEGATIVE_TTL),
        };
        self.insert(key, Entry { result: result.clone(), expiry: Instant::now() + ttl });
        result
    }

    /// Evicts the entry that expires first, so that look-ups of missing images mostly displace each other.
    fn insert(&self, key: &str, entry: Entry<T>) {
        let mut entries = self.entries.lock();
        if entries.len() >= MAX_ENTRIES
            && let Some(first) =
                entries.iter().min_by_key(|(_, entry)| entry.expiry).map(|(key, _)| key.clone())
        {
            entries.remove(&first);
        }
        entries.insert(key.to_owned(), entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::GatewayError;
    use tokio::time::advance;

    const TTL: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn results_expire_and_negative_ones_expire_sooner() {
        let cache = Cache::new(TTL, |verified| *verified);
        let get = async |result| cache.get_or_load("image", "shop", async { result }).await.ok();

        assert_eq!(get(Err(GatewayError::Throttled.into())).await, None);
        assert_eq!(get(Ok(false)).await, Some(false));
        assert_eq!(get(Ok(true)).await, Some(false));

        advance(NEGATIVE_TTL).await;
        assert_eq!(get(Ok(true)).await, Some(true));
        advance(NEGATIVE_TTL).await;
        assert_eq!(get(Err(ImageError::Denied)).await, Some(true));

        advance(TTL).await;
        assert_eq!(get(Err(ImageError::Denied)).await, None);
        assert_eq!(get(Ok(true)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn negative_results_are_evicted_first() {
        let cache = Cache::new(TTL, |verified| *verified);
        for index in 0..MAX_ENTRIES + 10 {
            cache.get_or_load(&index.to_string(), "shop", async { Ok(index == 0) }).await.unwrap();
        }

        assert_eq!(cache.entries.lock().len(), MAX_ENTRIES);
        assert!(cache.entries.lock().contains_key("0"));
    }
}
