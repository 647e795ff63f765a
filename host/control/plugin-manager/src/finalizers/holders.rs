//! Finds the objects that have one stranded finalizer, and releases them or reports that their deletion is blocked.

use futures::StreamExt;
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::write::Reference;
use orlop_client::{
    Api, ApiClient, ApiError, ApiResource, EventRecorder, ListOptions, ObjectList, Occurrence, Patch,
    WatchEvent, WatchOptions,
};
use orlop_plugin_api::{Finalizer, Namespaces};
use orlop_plugin_set::object::StageError;
use orlop_types::core::v1::Namespace;
use orlop_types::resources::NAMESPACES;
use serde_json::json;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The delay after a failed request.
const RETRY: Duration = Duration::from_secs(10);
/// How long an update waits for the objects to be counted. The runner does nothing else meanwhile.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long no object must have a finalizer before it is forgotten. A revision that was just replaced can still add it.
const DRAIN_PERIOD: Duration = Duration::from_secs(60);
/// How often the Events are repeated, because they expire.
const RESYNC: Duration = Duration::from_secs(30 * 60);

/// What resolves a stranded finalizer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Remedy {
    /// The spec has the host remove it.
    Remove,
    /// The user must name it in the spec.
    Decide,
    /// The plugin has no active revision.
    Activate,
    /// The Plugin was deleted.
    Install,
}

/// A finalizer that may be stranded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stranded {
    pub(crate) plugin: String,
    pub(crate) uid: String,
    pub(crate) finalizer: Finalizer,
    /// Where a revision handles it.
    pub(crate) handled: Namespaces,
    pub(crate) remedy: Remedy,
}

impl Stranded {
    /// Refuses an update after which objects would have the finalizer.
    pub(crate) async fn check_update(&self, client: &dyn ApiClient) -> Result<(), StageError> {
        let resource = self.finalizer.qualified_resource();
        let problem = match timeout(CHECK_TIMEOUT, self.count(client)).await {
            Ok(Ok(0)) => return Ok(()),
            Ok(Ok(count)) => format!("which is on {}", self.objects(count)),
            Ok(Err(error)) => format!("and {resource} cannot be listed: {error}"),
            Err(_) => format!("and listing {resource} has timed out"),
        };

        let name = &self.finalizer.name;
        let advice = self.advice();
        Err(StageError::StrandedFinalizers(format!(
            "the update drops the finalizer {name}, {problem}; {advice}"
        )))
    }

    /// Returns `None` if there is nothing to report.
    pub(super) fn describe(&self, holders: &Holders) -> Option<String> {
        let name = &self.finalizer.name;
        let resource = self.finalizer.qualified_resource();
        Some(match holders {
            Holders::Count(0) | Holders::Gone => return None,
            Holders::Unknown if self.remedy == Remedy::Remove => {
                format!("removing the finalizer {name} from {resource}")
            }
            Holders::Unknown => format!("looking for the finalizer {name} on {resource}"),
            Holders::Count(count) => format!(
                "no active revision handles the finalizer {name}, which blocks the deletion of {}; {}",
                self.objects(*count),
                self.advice()
            ),
            Holders::Terminating { count, terminating, first } => {
                let others =
                    if *terminating > 1 { format!(" and {} more", terminating - 1) } else { String::new() };
                format!("{}; stuck in deletion: {first}{others}", self.describe(&Holders::Count(*count))?)
            }
            Holders::Failed(error) => format!(
                "no active revision handles the finalizer {name}, and a request for {resource} has failed: {error}; {}",
                self.advice()
            ),
        })
    }

    fn objects(&self, count: usize) -> String {
        let noun = if count == 1 { "object" } else { "objects" };
        format!("{count} {noun} of {}", self.finalizer.qualified_resource())
    }

    fn advice(&self) -> String {
        let plugin = &self.plugin;
        let name = &self.finalizer.name;
        match self.remedy {
            Remedy::Remove => "its removal is retried".to_owned(),
            Remedy::Decide => format!(
                "`orlop plugin finalizers {plugin} --remove {name}` removes it without the plugin's cleanup, and \
                 `--keep` leaves it to another controller; both set spec.strandedFinalizers"
            ),
            Remedy::Activate => {
                format!(
                    "activate the plugin again, or run `orlop plugin delete {plugin} --finalizers=remove`"
                )
            }
            Remedy::Install => {
                format!("install the plugin {plugin} again, or remove the finalizer with `kubectl edit`")
            }
        }
    }

    fn is_on(&self, object: &Object) -> bool {
        object.meta().finalizers.iter().any(|name| **name == *self.finalizer.name)
            && self.finalizer.namespaces.contains(object.namespace())
            && !self.handled.contains(object.namespace())
    }

    async fn count(&self, client: &dyn ApiClient) -> Result<usize, ApiError> {
        let listed = self.list(client).await?;
        Ok(listed.map_or(0, |(_, list)| list.items.iter().filter(|object| self.is_on(object)).count()))
    }

    /// Returns `None` if the resource is not served.
    async fn list(&self, client: &dyn ApiClient) -> Result<Option<(ApiResource, ObjectList)>, ApiError> {
        let Finalizer { group, resource, .. } = &self.finalizer;
        let served = client.resources().await?.into_iter();
        let versions = served.filter(|it| it.gvr.group == *group && it.gvr.resource == *resource);
        let Some(resource) = versions.max_by_key(|it| it.preferred) else { return Ok(None) };

        // The watch starts at the list's resourceVersion.
        let list = client.list(&resource.gvr, &ListOptions::default()).await?;
        Ok(Some((resource, list)))
    }
}

/// What is known of the objects that have a stranded finalizer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Holders {
    Unknown,
    /// None of them is being deleted.
    Count(usize),
    /// Some are being deleted, of which `first` is named.
    Terminating {
        count: usize,
        terminating: usize,
        first: String,
    },
    /// There have been none for the [`DRAIN_PERIOD`].
    Gone,
    /// They cannot be listed or released.
    Failed(String),
}

/// Follows the objects of one stranded finalizer.
pub(super) struct Watcher {
    pub(super) stranded: Stranded,
    pub(super) client: Arc<dyn ApiClient>,
    pub(super) events: EventRecorder,
    pub(super) holders: watch::Sender<Holders>,
    pub(super) changed: Arc<Notify>,
}

/// The objects that have the finalizer, each by its [`path`].
#[derive(Default)]
struct Found {
    all: HashSet<String>,
    terminating: BTreeSet<String>,
}

impl Found {
    /// Returns whether the object has begun to terminate.
    fn insert(&mut self, object: &Object) -> bool {
        self.all.insert(path(object));
        object.is_being_deleted() && self.terminating.insert(path(object))
    }

    fn remove(&mut self, object: &Object) {
        let path = path(object);
        self.all.remove(&path);
        self.terminating.remove(&path);
    }

    fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn holders(&self) -> Holders {
        let count = self.all.len();
        self.terminating.first().map_or(Holders::Count(count), |first| Holders::Terminating {
            count,
            terminating: self.terminating.len(),
            first: first.clone(),
        })
    }
}

fn path(object: &Object) -> String {
    match object.namespace() {
        "" => object.name().to_owned(),
        namespace => format!("{namespace}/{}", object.name()),
    }
}

impl Watcher {
    pub(super) async fn run(self) {
        loop {
            if let Err(error) = self.list_and_watch().await {
                self.publish(Holders::Failed(error.to_string()));
            }
            sleep(RETRY).await;
        }
    }

    async fn list_and_watch(&self) -> Result<(), ApiError> {
        let Some((resource, list)) = self.stranded.list(&*self.client).await? else {
            self.publish(Holders::Count(0));
            sleep(DRAIN_PERIOD).await;
            if self.stranded.count(&*self.client).await? == 0 {
                self.publish(Holders::Gone);
            }
            return Ok(());
        };

        // An object that cannot be released must not keep the finalizer on the others.
        let mut found = Found::default();
        let mut result = Ok(());
        for object in list.items {
            result = result.and(self.observe(&resource, &object, &mut found).await);
        }
        result?;

        let options =
            WatchOptions { resource_version: Some(list.resource_version), ..WatchOptions::default() };
        let mut events = self.client.watch(&resource.gvr, &options).await?;
        self.publish(found.holders());

        let period = |found: &Found| if found.is_empty() { DRAIN_PERIOD } else { RESYNC };
        let mut deadline = Instant::now() + period(&found);
        while let Ok(event) = timeout_at(deadline, events.next()).await {
            let was_empty = found.is_empty();
            match event {
                Some(Ok(WatchEvent::Added(object) | WatchEvent::Modified(object))) => {
                    self.observe(&resource, &object, &mut found).await?;
                }
                Some(Ok(WatchEvent::Deleted(object))) => found.remove(&object),
                Some(Ok(WatchEvent::Bookmark { .. })) => {}
                Some(Err(_)) | None => return Ok(()),
            }

            self.publish(found.holders());
            if found.is_empty() != was_empty {
                deadline = Instant::now() + period(&found);
            }
        }

        if found.is_empty() {
            self.publish(Holders::Gone);
        }
        Ok(())
    }

    async fn observe(
        &self,
        resource: &ApiResource,
        object: &Object,
        found: &mut Found,
    ) -> Result<(), ApiError> {
        if !self.stranded.is_on(object) {
            found.remove(object);
            return Ok(());
        }

        let mut result = Ok(());
        if self.stranded.remedy == Remedy::Remove {
            match self.release(resource, object).await {
                Ok(()) => return Ok(()),
                // The watch delivers the newer version.
                Err(error) if error.is(Reason::Conflict) || error.is_not_found() => return Ok(()),
                Err(error) => result = Err(error),
            }
        }

        if found.insert(object) {
            self.report_blocked(resource, object).await;
        }
        result
    }

    async fn release(&self, resource: &ApiResource, object: &Object) -> Result<(), ApiError> {
        let all = object.meta().finalizers.iter().map(AsRef::as_ref);
        let kept: Vec<&str> = all.filter(|name| *name != self.stranded.finalizer.name).collect();
        let patch = Patch::merge(json!({ "metadata": { "finalizers": kept } }));

        let objects = Api::dynamic(&*self.client, &resource.gvr, object.namespace());
        objects.patch(object.name(), patch.if_unchanged(object.meta().resource_version)).await.map(drop)
    }

    /// Returns the object's namespace if that is known to be terminating.
    async fn terminating_namespace(&self, object: &Object) -> Option<Arc<Object>> {
        let name = Some(object.namespace()).filter(|name| !name.is_empty())?;
        let namespace = Api::<Namespace>::all(&*self.client).undecoded().get(name).await.ok()?;
        namespace.is_being_deleted().then_some(namespace)
    }

    /// A terminating namespace accepts no Events. Those about the Namespace itself are stored in `default`.
    async fn report_blocked(&self, resource: &ApiResource, object: &Object) {
        let reference = |gvr: &Gvr, kind: &str, object: &Object| Reference {
            api_version: gvr.api_version(),
            kind: kind.to_owned(),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            uid: object.uid().to_owned(),
            ..Reference::default()
        };
        let about = self.terminating_namespace(object).await.map_or_else(
            || reference(&resource.gvr, &resource.gvk.kind, object),
            |namespace| reference(&NAMESPACES, "Namespace", &namespace),
        );

        let Stranded { plugin, finalizer, .. } = &self.stranded;
        self.events.record(Occurrence {
            about,
            kind: "Warning".to_owned(),
            reason: "FinalizerStranded".to_owned(),
            message: format!(
                "The finalizer {} of the plugin {plugin} blocks the deletion of the {} {}, and no active revision handles it; {}",
                finalizer.name,
                resource.gvk.kind,
                path(object),
                self.stranded.advice()
            ),
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }

    fn publish(&self, holders: Holders) {
        // A record can outlast its finalizer, while the plugin's other finalizers remain.
        let is_still_gone = holders == Holders::Count(0) && *self.holders.borrow() == Holders::Gone;
        if !is_still_gone && self.holders.send_replace(holders.clone()) != holders {
            self.changed.notify_one();
        }
    }
}
