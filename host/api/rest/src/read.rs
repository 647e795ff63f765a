//! Get, list and watch, and their consistency guarantees.
//!
//! Reads are served from the watch cache. A request without a resourceVersion waits until the cache contains every
//! write that was acknowledged before the request. A revision that the cache no longer has is read from the store.

use crate::list_options::{ListQuery, Match};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orlop_admission::conversion::Converter;
use orlop_admission::offload::offload_in_place;
use orlop_admission::target::Target;
use orlop_apimachinery::{Object, Status};
use orlop_auth::authz::PeerView;
use orlop_cacher::cache::{Delivery, Entry, Filter, Scope, Subscription, WatchCache};
use orlop_cacher::resources::conversion_webhook;
use orlop_cacher::selectors::{self, FieldFilter, PostConversionFilter};
use orlop_cacher::status;
use orlop_registry::{Backing, Resource, measured};
use orlop_store::{Range, Store, StoreError};
use serde_json::{Value, json};
use std::sync::Arc;

/// If a list has this many objects beyond the next two pages, it is not read to the end for each page.
const LONG_LIST: u64 = 200;

/// A page of objects.
#[derive(Debug)]
pub struct Page {
    /// In key order, converted to the requested version.
    pub items: Vec<Arc<Object>>,
    pub revision: u64,
    /// Empty on the last page.
    pub continue_token: String,
    pub remaining: Option<u64>,
}

/// A watch that has started.
pub struct Watching {
    /// The current state, sent as ADDED events.
    pub initial: Vec<Arc<Object>>,
    /// The changes since the requested revision.
    pub missed: Vec<Delivery>,
    /// Future changes.
    pub subscription: Subscription,
    /// The selector to apply after conversion, if it cannot be evaluated on the stored objects.
    pub late: Option<PostConversionFilter>,
    /// The revision of the current state. A bookmark with this revision ends the initial events of a watch-list.
    pub revision: u64,
    /// Whether that bookmark must be sent.
    pub bookmark_initial: bool,
    /// The view that each object is reduced to before it is sent.
    pub peer_view: Option<PeerView>,
}

/// The scope and options of a list.
struct ListRequest<'a> {
    target: &'a Target<'a>,
    query: &'a ListQuery,
    filter: &'a Filter,
    late: Option<&'a PostConversionFilter>,
}

impl ListRequest<'_> {
    /// Returns how many objects to read, or 0 for all.
    const fn limit(&self) -> usize {
        if self.late.is_some() { 0 } else { self.query.limit }
    }
}

/// A continue token, which marks the end of a page.
struct Token {
    /// `None` continues at the latest revision.
    revision: Option<u64>,
    after: String,
}

/// Returns a token that continues from the same key as an expired one, but at the latest revision. A client can use it
/// to read the rest, although the list is then inconsistent.
pub fn renewed(token: &str) -> Option<String> {
    Some(Token { revision: None, ..Token::parse(token).ok()? }.to_text())
}

/// A resource whose objects are computed for each request instead of being stored.
#[async_trait]
pub trait ComputedResource: Send + Sync {
    async fn get(&self, reader: &Reader, target: &Target<'_>) -> Result<Arc<Object>, Status>;

    async fn list(&self, reader: &Reader, target: &Target<'_>, query: &ListQuery) -> Result<Page, Status>;
}

/// Gets, lists and watches objects.
pub struct Reader {
    pub(crate) cache: Arc<WatchCache>,
    /// Serves lists at revisions that the cache no longer has.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) converter: Arc<Converter>,
    pub(crate) usage: Box<dyn ComputedResource>,
    pub(crate) components: Box<dyn ComputedResource>,
    /// Whether a watch from an old revision may load the missing changes from the store.
    pub(crate) recall_history: bool,
}

impl Reader {
    /// Gets one object.
    pub async fn get(
        &self,
        target: &Target<'_>,
        resource_version: Option<u64>,
    ) -> Result<Arc<Object>, Status> {
        match target.row.backing {
            Backing::Usage => return self.usage.get(self, target).await,
            Backing::Components => return self.components.get(self, target).await,
            _ => {}
        }
        self.wait_for_read(resource_version).await?;
        let (cacher, key) = (self.cache.require(target.row)?, target.key());
        let Some(entry) = cacher.get(&key) else {
            cacher.ensure_readable(&Scope::Key(key.into()))?;
            return Err(target.not_found());
        };
        self.converter.view(target.row, &entry).await
    }

    /// Waits until the cache is recent enough. An unset version is linearizable, 0 accepts any state, and any other
    /// value is a minimum.
    async fn wait_for_read(&self, resource_version: Option<u64>) -> Result<(), Status> {
        let _span = orlop_telemetry::traces::Span::child("Wait for the cache");
        match resource_version {
            Some(0) => Ok(()),
            None => self.cache.wait_current().await.map(|_| ()).map_err(|e| status::from_store(&e)),
            Some(revision) => {
                if self.cache.wait_for(revision).await {
                    Ok(())
                } else {
                    Err(status::too_large_revision(revision, self.cache.revision()))
                }
            }
        }
    }

    /// Returns the filter for a list or watch of `target`.
    pub fn filter(&self, target: &Target<'_>, query: &ListQuery) -> Result<Filter, Status> {
        let row = match target.row.backing {
            Backing::Usage => measured(target.row).ok_or_else(status::no_such_path)?,
            _ => target.row,
        };
        let labels = selectors::labels(&query.label_selector)?;
        let cacher = self.cache.require(row)?;
        let stored = if conversion_webhook(row).is_some() { row } else { cacher.row() };
        let fields = FieldFilter::parse(&query.field_selector, row, stored)?;
        let name = if target.name.is_empty() { fields.exact_name() } else { Some(target.name) };
        let namespace = match (row.namespaced, target.namespace) {
            (false, _) => None,
            (true, "") => fields.exact_namespace().filter(|ns| !ns.is_empty()),
            (true, ns) => Some(ns),
        };
        let scope = match (row.namespaced, namespace, name) {
            (true, Some(ns), Some(name)) => Scope::Key(format!("{ns}/{name}").into()),
            (true, Some(ns), None) => Scope::Namespace(ns.into()),
            (false, _, Some(name)) => Scope::Key(name.into()),
            _ => Scope::All,
        };
        Ok(Filter { scope, labels, fields })
    }

    /// Splits the filter into the part that is evaluated on stored objects and the part that needs conversion to the
    /// version of `target`.
    pub fn selection(
        &self,
        target: &Target<'_>,
        query: &ListQuery,
    ) -> Result<(Filter, Option<PostConversionFilter>), Status> {
        let mut filter = self.filter(target, query)?;
        let late = PostConversionFilter::split(&mut filter, target.row, &query.field_selector)?;
        Ok((filter, late))
    }

    /// Lists a collection.
    pub async fn list(&self, target: &Target<'_>, query: &ListQuery) -> Result<Page, Status> {
        let row = target.row;
        match row.backing {
            Backing::Usage => return self.usage.list(self, target, query).await,
            Backing::Components => return self.components.list(self, target, query).await,
            _ => {}
        }
        let (filter, late) = self.selection(target, query)?;
        let request = ListRequest { target, query, filter: &filter, late: late.as_ref() };
        let cacher = self.cache.require(row)?;
        if !query.continue_token.is_empty() {
            if query.resource_version.is_some_and(|v| v != 0) {
                return Err(Status::bad_request(
                    "specifying resource version is not allowed when using continue",
                ));
            }
            let token = Token::parse(&query.continue_token)?;
            let revision = match token.revision {
                Some(revision) => revision,
                None => self.cache.wait_current().await.map_err(|e| status::from_store(&e))?,
            };
            return self.list_at(&request, revision, &token.after).await;
        }
        let exact = query.matching == Some(Match::Exact)
            || (query.matching.is_none()
                && query.limit > 0
                && query.resource_version.is_some_and(|v| v != 0));
        if exact && let Some(revision) = query.resource_version {
            return self.list_at(&request, revision, "").await;
        }
        self.wait_for_read(query.resource_version).await?;
        let revision = self.cache.revision();
        let snapshot = cacher.list(&filter, "", request.limit());
        cacher.ensure_readable(&filter.scope)?;
        let revision = revision.max(snapshot.changed);
        self.page(&request, snapshot.entries, snapshot.remaining, revision).await
    }

    /// Lists at a given revision: from the cache if it still has the changes since then, and otherwise from the store.
    async fn list_at(&self, request: &ListRequest<'_>, revision: u64, after: &str) -> Result<Page, Status> {
        let (target, filter, limit) = (request.target, request.filter, request.limit());
        if !self.cache.wait_for(revision).await {
            return Err(status::too_large_revision(revision, self.cache.revision()));
        }
        let cacher = self.cache.require(target.row)?;
        // The cache may have more history than the store, but a compacted revision must expire on all servers.
        let probe = Range { start: orlop_cacher::storage::ROOT.into(), revision, ..Range::default() };
        if let Some(snapshot) = cacher.list_at(filter, after, limit, revision)
            && (snapshot.changed <= revision || self.store.range(probe).await.is_ok())
        {
            cacher.ensure_readable(&filter.scope)?;
            return self.page(request, snapshot.entries, snapshot.remaining, revision).await;
        }
        // For a long list, read only the key range that two pages currently span. That usually fills one page, and the
        // remainder is estimated.
        if limit > 0
            && let ahead = cacher.list(filter, after, limit.saturating_mul(2))
            && let (Some(beyond @ LONG_LIST..), Some(last)) =
                (ahead.remaining, ahead.entries.last().map(|e| e.object()))
            && let until = orlop_admission::target::cache_key(target.row, last.namespace(), last.name())
            && let (entries, left @ 1..) = self.stored_page(request, revision, after, Some(&until)).await?
        {
            return self.page(request, entries, Some(left + beyond), revision).await;
        }
        let (entries, left) = self.stored_page(request, revision, after, None).await?;
        self.page(request, entries, (left > 0).then_some(left), revision).await
    }

    /// Returns a page from the store and the number of keys that follow it, up to `until`.
    async fn stored_page(
        &self,
        request: &ListRequest<'_>,
        revision: u64,
        after: &str,
        until: Option<&str>,
    ) -> Result<(Vec<Arc<Entry>>, u64), Status> {
        let (filter, limit, cacher) =
            (request.filter, request.limit(), self.cache.require(request.target.row)?);
        let stored = match self.stored_at(request.target.row, filter, revision, after, until).await {
            Err(StoreError::Compacted { .. }) if !after.is_empty() => return Err(status::continue_expired()),
            Err(error) => return Err(status::from_store(&error)),
            Ok(stored) => stored,
        };
        let mut entries = Vec::new();
        let mut remaining = 0;
        for kv in stored {
            if remaining > 0 {
                remaining += 1;
                continue;
            }
            let entry = Entry::decode(&kv.value, kv.mod_revision).map_err(|e| status::from_storage(&e))?;
            let entry = Arc::new(entry);
            if !filter.matches(&entry, cacher.fields()) {
                continue;
            }
            if limit > 0 && entries.len() == limit {
                remaining += 1;
            } else {
                entries.push(entry);
            }
        }
        Ok((entries, remaining))
    }

    async fn stored_at(
        &self,
        row: &Resource,
        filter: &Filter,
        revision: u64,
        after: &str,
        until: Option<&str>,
    ) -> Result<Vec<orlop_store::KeyValue>, StoreError> {
        let root = format!("{}{}/", orlop_cacher::storage::ROOT, row.storage().unwrap_or_default());
        let (prefix, single) = match &filter.scope {
            Scope::All => (root.clone(), false),
            Scope::Namespace(ns) => (format!("{root}{ns}/"), false),
            Scope::Key(key) => (format!("{root}{key}"), true),
        };
        let end = match until {
            _ if single => Default::default(),
            Some(until) => format!("{root}{until}\0").into(),
            None => orlop_cacher::storage::prefix_end(prefix.as_bytes()),
        };
        let start = if after.is_empty() || single { prefix } else { format!("{root}{after}\0") };
        let range = Range { start: start.into(), end, revision, ..Range::default() };
        self.store.range(range).await.map(|r| r.kvs)
    }

    async fn page(
        &self,
        request: &ListRequest<'_>,
        entries: Vec<Arc<Entry>>,
        mut remaining: Option<u64>,
        revision: u64,
    ) -> Result<Page, Status> {
        let row = request.target.row;
        let mut items = self.converter.views(row, &entries).await?;
        if let Some(late) = request.late {
            items.retain(|object| late.selects(object));
            if request.query.limit > 0 && items.len() > request.query.limit {
                remaining = u64::try_from(items.len() - request.query.limit).ok();
                items.truncate(request.query.limit);
            }
        }
        if let Some(view) = request.query.peer_view {
            let size = items.iter().map(|object| object.size()).sum();
            items = offload_in_place(size, || {
                items.iter().map(|object| view.of(object)).collect::<Result<_, _>>()
            })?;
        }
        let continue_token = match (remaining, items.last()) {
            (Some(_), Some(object)) => {
                let after = orlop_admission::target::cache_key(row, object.namespace(), object.name());
                Token { revision: Some(revision), after }.to_text()
            }
            _ => String::new(),
        };
        // Upstream omits the count if there is a selector, because it would be a guess.
        let countable = request.late.is_none()
            && request.filter.fields.is_everything()
            && request.query.label_selector.is_empty();
        Ok(Page { items, revision, continue_token, remaining: remaining.filter(|_| countable) })
    }

    /// Starts a watch.
    pub async fn watch(&self, target: &Target<'_>, query: &ListQuery) -> Result<Watching, Status> {
        let (mut filter, late) = self.selection(target, query)?;
        // The paths are compared in the stored form of the objects.
        filter.fields.changed = query.changed.clone().filter(|_| late.is_none() && !target.row.converts);
        let cacher = self.cache.require(target.row)?;
        let scope = filter.scope.clone();
        let from_state = match query.send_initial_events {
            Some(initial) => initial,
            None => matches!(query.resource_version, None | Some(0)),
        };
        if !from_state {
            let since = match query.resource_version {
                // Without initial events, an unset or zero revision means the current revision.
                None => self.cache.wait_current().await.map_err(|e| status::from_store(&e))?,
                Some(0) => self.cache.revision(),
                Some(revision) => revision,
            };
            if self.recall_history {
                self.cache.recall(&cacher, since).await;
            }
            let (missed, subscription) =
                cacher.watch_since(filter, since).map_err(|old| status::too_old(since, old.floor))?;
            cacher.ensure_readable(&scope)?;
            return Ok(Watching {
                initial: Vec::new(),
                missed,
                subscription,
                late,
                revision: since,
                bookmark_initial: false,
                peer_view: query.peer_view,
            });
        }
        self.wait_for_read(query.resource_version).await?;
        let revision = self.cache.revision();
        let (snapshot, subscription) = cacher.watch_now(filter);
        cacher.ensure_readable(&scope)?;
        let mut initial = self.converter.views(target.row, &snapshot.entries).await?;
        if let Some(late) = &late {
            initial.retain(|object| late.selects(object));
        }
        Ok(Watching {
            initial,
            missed: Vec::new(),
            subscription,
            late,
            revision: revision.max(snapshot.changed),
            bookmark_initial: query.send_initial_events == Some(true),
            peer_view: query.peer_view,
        })
    }
}

impl Token {
    fn parse(text: &str) -> Result<Self, Status> {
        let bad = |why: &str| Status::bad_request(format!("continue key is not valid: {why}"));
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|e| bad(&e.to_string()))?;
        let value: Value = serde_json::from_slice(&bytes).map_err(|e| bad(&e.to_string()))?;
        if value.get("v").and_then(Value::as_str) != Some("meta.k8s.io/v1") {
            return Err(bad("server does not recognize this encoded version"));
        }
        let revision = match value.get("rv").and_then(Value::as_i64) {
            Some(-1) => None,
            Some(revision @ 1..) => u64::try_from(revision).ok(),
            _ => return Err(bad("incorrect encoded start resourceVersion (version meta.k8s.io/v1)")),
        };
        let after = value.get("start").and_then(Value::as_str).unwrap_or_default();
        let after = after.trim_end_matches('\0');
        if after.is_empty() || after.split('/').any(|s| s.is_empty() || s == "." || s == "..") {
            return Err(bad("incorrect encoded start (version meta.k8s.io/v1)"));
        }
        Ok(Self { revision, after: after.to_owned() })
    }

    fn to_text(&self) -> String {
        let revision = self.revision.map_or_else(|| json!(-1), |revision| json!(revision));
        let value = json!({"v": "meta.k8s.io/v1", "rv": revision, "start": format!("{}\0", self.after)});
        URL_SAFE_NO_PAD.encode(value.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continue_tokens_round_trip_and_invalid_ones_are_rejected() {
        let text = Token { revision: Some(7), after: "ns/pod".to_owned() }.to_text();
        let token = Token::parse(&text).unwrap();
        assert_eq!((token.revision, token.after.as_str()), (Some(7), "ns/pod"));
        let token = Token::parse(&renewed(&text).unwrap()).unwrap();
        assert_eq!((token.revision, token.after.as_str()), (None, "ns/pod"));
        for bad in ["%%%", "e30", &URL_SAFE_NO_PAD.encode(r#"{"v":"meta.k8s.io/v1","rv":1,"start":"../x"}"#)]
        {
            assert_eq!(Token::parse(bad).err().unwrap().code, 400, "{bad}");
        }
    }
}
