//! `PluginRevision` objects, which record past revisions so that they can be restored.
//!
//! A revision is identified by its content. An existing revision with the same content is reused, so neither a restart
//! nor a reverted change creates a new number.
//!
//! Anyone who may create these objects can choose a revision's name. Only those whose owner has the plugin's UID count,
//! and their content is always staged as untrusted user input.

mod content;

use super::lifecycle::Records;
use content::Content;
use orlop_apimachinery::{ErrorChain, Object, Reason, Status};
use orlop_client::{Api, ApiClient, ApiError, Cache, Informer, ListOptions, Patch};
use orlop_plugin::Digest;
use orlop_plugin_api::{PluginRevision, RevisionStatus, Stage};
use orlop_plugin_set::Facts;
use orlop_plugin_set::object::{Fetched, PluginSpec, unpack_text};
use orlop_types::resources::PLUGIN_REVISIONS;
use orlop_types::{Decode, kind};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The label that holds a hash of a revision's content.
const CONTENT: &str = "orlop.dev/content";
const INDEX: &str = "plugin";
const BY_DIGEST: &str = "digest";
/// Largest number of a revision.
const MAX_NUMBER: u64 = 1 << 53;
/// The number of names to try for a revision if others are taken.
const MAX_ATTEMPTS: usize = 16;

/// Name of the object.
pub(crate) fn name(plugin: &str, number: u64) -> String {
    format!("{plugin}-{number}")
}

/// The revisions of all plugins, and the status that was written to each.
pub(super) struct RevisionStore {
    client: Arc<dyn ApiClient>,
    cache: Cache,
    /// Revisions that were created here and may not be cached yet.
    made: Mutex<HashMap<String, Arc<Object>>>,
    /// Statuses by plugin and number.
    told: Mutex<HashMap<String, BTreeMap<u64, RevisionStatus>>>,
}

impl RevisionStore {
    /// Returns the store, and the future that watches the objects and notifies `changed` when one comes or goes.
    pub(super) fn new(
        client: Arc<dyn ApiClient>,
        changed: Arc<Notify>,
        cancel: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let informer = Informer::new(client.clone(), PLUGIN_REVISIONS.clone(), ListOptions::default())
            .with_index(INDEX, Box::new(|o: &Object| vec![plugin_of(o)]))
            .with_index(BY_DIGEST, Box::new(|o: &Object| digest_of(o).into_iter().collect()))
            .with_handler(Box::new(move |delta| {
                if delta.old.is_none() || delta.new.is_none() {
                    changed.notify_one();
                }
            }));
        let (cache, following) = informer.start(cancel);
        (Self { client, cache, made: Mutex::default(), told: Mutex::default() }, following)
    }

    pub(super) async fn synced(&self) {
        self.cache.synced().await;
    }

    fn all(&self, plugin: &str) -> BTreeMap<u64, Arc<Object>> {
        let mut all: BTreeMap<u64, Arc<Object>> = BTreeMap::new();
        let mut made = self.made.lock();
        let seen = self.cache.resource_version();
        let cached = self.cache.by_index(INDEX, plugin);

        // Once the cache has seen the creation, it also knows whether the object was deleted afterwards.
        made.retain(|name, object| {
            object.meta().resource_version > seen && !cached.iter().any(|o| o.name() == name)
        });

        let own = made.values().filter(|o| parts(o).0 == plugin).cloned();
        for object in own.chain(cached) {
            all.insert(number_of(&object), object);
        }
        all
    }

    /// Returns the revisions of the `Plugin` with this UID.
    fn owned(&self, plugin: &str, uid: &str) -> BTreeMap<u64, Arc<Object>> {
        let mut all = self.all(plugin);
        all.retain(|_, object| is_owned(object, uid));
        all
    }

    /// Returns the spec of a revision of the `Plugin` with this UID, and its module if it holds one.
    pub(super) fn find(&self, plugin: &str, uid: &str, number: u64) -> Option<(PluginSpec, Option<Fetched>)> {
        let object = self.owned(plugin, uid).remove(&number)?;
        read(&object)
    }

    /// Whether any revision refers to this module, regardless of its owner.
    pub(super) fn refers_to(&self, digest: &str) -> bool {
        let made = self.made.lock().values().any(|o| digest_of(o).as_deref() == Some(digest));
        made || !self.cache.by_index(BY_DIGEST, digest).is_empty()
    }

    /// Whether `spec` matches revision `number`, so that its source need not be fetched again.
    pub(super) fn is_same(&self, plugin: &str, uid: &str, number: u64, spec: &PluginSpec) -> bool {
        let Some((recorded, kept)) = self.find(plugin, uid, number) else { return false };
        let same_source = match (&spec.source.inline, kept) {
            (Some(text), Some(kept)) => {
                unpack_text(text).is_ok_and(|m| kept.module.digest().is_ok_and(|it| it == Digest::of(&m)))
            }
            (Some(_), None) => false,
            (None, _) => spec.source == recorded.source,
        };
        same_source
            && (spec.digest.is_empty() || spec.digest == recorded.digest)
            && (spec.signature.is_empty() || spec.signature == recorded.signature)
            && spec.config == recorded.config
            && spec.grants == recorded.grants
            && spec.failure_policy == recorded.failure_policy
            && spec.limits().ok() == recorded.limits().ok()
            && spec.namespaces == recorded.namespaces
            && spec.audit == recorded.audit
            && spec.endpoints == recorded.endpoints
            && spec.namespace_selector == recorded.namespace_selector
            && spec.object_selector == recorded.object_selector
            && spec.mode == recorded.mode
            && spec.workloads == recorded.workloads
            && spec.existing_violations == recorded.existing_violations
            && spec.exempt_namespaces == recorded.exempt_namespaces
    }

    /// Reads a revision that another master has created, in case the cache does not have it yet.
    pub(super) async fn fetch(&self, plugin: &str, number: u64) {
        let name = name(plugin, number);
        if self.cache.get("", &name).is_none()
            && let Ok(object) = self.api().undecoded().get(&name).await
        {
            self.made.lock().insert(name, object);
        }
    }

    /// Returns the number of the revision with these facts, if it exists.
    pub(super) fn number(&self, plugin: &Object, facts: &Facts) -> Option<u64> {
        labelled(&self.all(plugin.name()), plugin.uid(), &Content::new(plugin.name(), facts).labels())
    }

    /// Returns the number of the revision with these facts, creating it if necessary.
    pub(super) async fn record(&self, plugin: &Object, facts: &Facts) -> Result<u64, ApiError> {
        let labels = Content::new(plugin.name(), facts).labels();
        for _ in 0..MAX_ATTEMPTS {
            let all = self.all(plugin.name());
            if let Some(number) = labelled(&all, plugin.uid(), &labels) {
                return Ok(number);
            }
            let last = all.iter().rfind(|(_, o)| is_owned(o, plugin.uid())).map_or(0, |(number, _)| *number);
            let Some(number) = (last + 1..MAX_NUMBER).find(|n| !all.contains_key(n)) else { break };
            if self.create(plugin, facts, number).await? {
                return Ok(number);
            }
        }
        let taken = Status::already_exists(&PLUGIN_REVISIONS, &name(plugin.name(), 0));
        Err(taken.into())
    }

    /// Creates revision `number` again if it was deleted. Other masters identify and load a revision by that object.
    pub(super) async fn recreate(&self, plugin: &Object, facts: &Facts, number: u64) -> Result<(), ApiError> {
        if !plugin.is_being_deleted() && !self.all(plugin.name()).contains_key(&number) {
            self.create(plugin, facts, number).await?;
            self.told.lock().remove(plugin.name());
        }
        Ok(())
    }

    /// Creates revision `number`. Returns `false` if its name is taken.
    async fn create(&self, plugin: &Object, facts: &Facts, number: u64) -> Result<bool, ApiError> {
        let name = name(plugin.name(), number);
        let mut spec = Content::new(plugin.name(), facts);
        let [content, _] = spec.labels();
        spec.revision = Some(number);
        spec.module.clone_from(&facts.packed);

        let object = json!({
            "apiVersion": "orlop.dev/v1",
            "kind": "PluginRevision",
            "metadata": {
                "name": name,
                "labels": { CONTENT: content },
                "ownerReferences": [{
                    "apiVersion": "orlop.dev/v1", "kind": "Plugin", "name": plugin.name(),
                    "uid": plugin.uid(), "controller": true, "blockOwnerDeletion": true,
                }],
            },
            "spec": spec,
        });

        match self.api().create(&object).await {
            // Another master created it, and it is not cached yet.
            Err(error) if error.is(Reason::AlreadyExists) => {
                let made = self.api().undecoded().get(&name).await?;
                self.made.lock().insert(name, made);
                Ok(false)
            }
            made => {
                self.made.lock().insert(name, made?);
                Ok(true)
            }
        }
    }

    /// Removes the oldest revisions beyond `keep`, except those in `used`.
    pub(super) async fn prune(&self, plugin: &str, uid: &str, keep: usize, used: &BTreeSet<u64>) {
        let idle: Vec<u64> = self.owned(plugin, uid).into_keys().filter(|n| !used.contains(n)).collect();
        for number in idle.iter().take(idle.len().saturating_sub(keep)) {
            let name = name(plugin, *number);
            match self.api().delete(&name).await {
                Err(error) => {
                    tracing::warn!(plugin, revision = number, %error, "an old revision of a plugin could not be removed");
                }
                Ok(_) => _ = self.made.lock().remove(&name),
            }
        }
    }

    /// Writes each revision's stage to its status when it changes. Revisions of `plugin` that are not in `stages` are
    /// retired.
    pub(super) async fn tell(
        &self,
        plugin: &str,
        uid: &str,
        mut stages: BTreeMap<u64, RevisionStatus>,
    ) -> Result<(), ApiError> {
        let all = self.owned(plugin, uid);
        if let Some(told) = self.told.lock().get_mut(plugin) {
            told.retain(|number, _| all.contains_key(number));
        }
        for (number, object) in &all {
            if !stages.contains_key(number) && !self.is_over(plugin, *number, object) {
                stages
                    .insert(*number, RevisionStatus { stage: Some(Stage::Retired), message: String::new() });
            }
        }

        for (number, status) in stages.into_iter().filter(|(n, _)| all.contains_key(n)) {
            let name = name(plugin, number);
            if self.told.lock().get(plugin).and_then(|told| told.get(&number)) == Some(&status) {
                continue;
            }
            match self.api().patch_status(&name, Patch::merge(json!({ "status": status }))).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
            self.told.lock().entry(plugin.to_owned()).or_default().insert(number, status);
        }
        Ok(())
    }

    /// Whether an unused revision's status already shows a final stage.
    fn is_over(&self, plugin: &str, number: u64, object: &Object) -> bool {
        let written = self.told.lock().get(plugin).and_then(|told| told.get(&number).cloned());
        let status = written.or_else(|| Some(Summary::of(object)?.status));
        matches!(
            status.and_then(|status| status.stage),
            Some(Stage::Retired | Stage::Refused | Stage::RolledBack)
        )
    }

    fn api(&self) -> Api<'_, PluginRevision> {
        Api::all(&*self.client).with_field_manager(super::report::MANAGER)
    }

    /// Forgets a deleted plugin.
    pub(super) fn forget(&self, plugin: &str) {
        self.made.lock().retain(|_, o| parts(o).0 != plugin);
        self.told.lock().remove(plugin);
    }
}

impl Records for RevisionStore {
    fn spec(&self, plugin: &str, uid: &str, number: u64) -> Option<PluginSpec> {
        self.find(plugin, uid, number).map(|(spec, _)| spec)
    }

    fn is_same(&self, plugin: &str, uid: &str, number: u64, spec: &PluginSpec) -> bool {
        self.is_same(plugin, uid, number, spec)
    }
}

/// Returns the newest revision of the `Plugin` with this UID that has one of these content labels.
fn labelled(all: &BTreeMap<u64, Arc<Object>>, uid: &str, labels: &[String]) -> Option<u64> {
    let matches = |object: &Object| labels.iter().any(|label| object.label(CONTENT) == Some(label));
    all.iter().rfind(|(_, object)| is_owned(object, uid) && matches(object)).map(|(number, _)| *number)
}

/// Parses the plugin and the number from the object's name.
fn parts(object: &Object) -> (&str, u64) {
    let split = object.name().rsplit_once('-').and_then(|(plugin, n)| Some((plugin, n.parse().ok()?)));
    split.filter(|(plugin, n)| *n < MAX_NUMBER && name(plugin, *n) == object.name()).unwrap_or(("", 0))
}

/// Returns the spec that a revision records, and its module if it holds one.
pub(crate) fn read(object: &Object) -> Option<(PluginSpec, Option<Fetched>)> {
    let (plugin, number) = parts(object);
    let mut content = Content::of(object).filter(|it| it.plugin == plugin && it.revision == Some(number))?;
    let module = content.module.take();
    let mut spec = content.into_spec();
    spec.check().ok()?;

    // A built-in module is only ever taken from the binary, although another release may have recorded it.
    if spec.is_builtin() {
        spec.digest.clear();
    }
    let module = module.filter(|text| !text.is_empty() && !spec.is_builtin() && !spec.source.has_chunks());
    let kept = module.and_then(|text| unpack_text(&text).ok()).map(Fetched::owned);
    Some((spec, kept))
}

/// Whether it belongs to the `Plugin` with this uid.
pub(crate) fn is_owned(object: &Object, uid: &str) -> bool {
    let owners = &object.meta().owner_references;
    !uid.is_empty() && owners.iter().any(|o| &*o.kind == "Plugin" && &*o.uid == uid)
}

fn plugin_of(object: &Object) -> String {
    parts(object).0.to_owned()
}

/// A PluginRevision without its module.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Summary {
    spec: SummarySpec,
    status: RevisionStatus,
}

kind!(Summary, PLUGIN_REVISIONS);

#[derive(Default, Deserialize)]
struct SummarySpec {
    digest: Option<String>,
}

impl Summary {
    fn of(object: &Object) -> Option<Self> {
        Self::decode(object)
            .inspect_err(|error| tracing::warn!(error = %ErrorChain(error), "ignoring a revision"))
            .ok()
    }
}

fn digest_of(object: &Object) -> Option<String> {
    Summary::of(object)?.spec.digest
}

pub(crate) fn number_of(object: &Object) -> u64 {
    parts(object).1
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_testkit::{MemoryApi, eventually};

    #[tokio::test]
    async fn a_revision_that_is_deleted_before_the_next_read_is_forgotten() {
        let api = MemoryApi::new();
        let revision = json!({ "apiVersion": "orlop.dev/v1", "kind": "PluginRevision", "metadata": { "name": "mine-1" } });
        api.put(&PLUGIN_REVISIONS, revision).unwrap();

        // The informer is not running yet, so the store keeps its own copy.
        let (store, informer) = RevisionStore::new(api.client(), Arc::default(), CancellationToken::new());
        store.fetch("mine", 1).await;
        assert_eq!(store.all("mine").len(), 1);

        let delete = async {
            store.synced().await;
            store.api().delete("mine-1").await.unwrap();
            eventually("the cache has seen the deletion", || store.cache.is_empty()).await.unwrap();
        };
        tokio::select! {
            () = informer => unreachable!("the informer is never cancelled"),
            () = delete => assert!(store.all("mine").is_empty()),
        }
    }
}
