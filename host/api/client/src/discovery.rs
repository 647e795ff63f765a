//! Follows the resources that the API serves, and the CustomResourceDefinitions that define some of them.
//!
//! The API has no watch for discovery. It is therefore repeated when a definition changes, a few times after that,
//! and for as long as somebody [lacks a resource](Discovery::look_again), because an aggregated API has no definition.

mod served;

pub use served::Served;

use crate::api::{ApiClient, ApiError, ApiResource};
use crate::informer::{Caches, Delta};
use orlop_apimachinery::{ErrorChain, Gvr, Object, Reason, Status};
use orlop_types::Decode;
use orlop_types::definition::Definition;
use orlop_types::resources::{API_SERVICES, CUSTOM_RESOURCE_DEFINITIONS, ORLOP_GROUP};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The delay before a failed discovery is retried.
const RETRY: Duration = Duration::from_secs(1);
/// How long the first discovery waits for the definitions.
const DEFINITIONS_TIMEOUT: Duration = Duration::from_secs(2);
/// The seconds between the discoveries that follow a change. A server updates discovery some time after it reports one.
const RECHECKS: [u64; 4] = [1, 3, 9, 27];
/// The delay between the first [`FAST_LOOKS`] discoveries for a missing resource.
const FAST_INTERVAL: Duration = Duration::from_secs(2);
const FAST_LOOKS: u32 = 30;
const SLOW_INTERVAL: Duration = Duration::from_secs(30);

/// The CustomResourceDefinitions by name. Of their annotations, they have only Orlop's own.
pub type Definitions = BTreeMap<String, Definition>;

/// Which changes a [`Discovery`] notices without being asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// Those of CustomResourceDefinitions.
    CustomResources,
    /// Also those of aggregated APIs. That needs the permission to watch APIServices, and a discovery twice a minute.
    AllResources,
}

/// What is known about the resources of a cluster. Cheap to clone.
#[derive(Clone, Default)]
pub struct Discovery(Arc<State>);

#[derive(Default)]
struct State {
    served: watch::Sender<Arc<Served>>,
    definitions: watch::Sender<Definitions>,
    /// Whether a resource was found missing since the last discovery.
    is_wanted: watch::Sender<bool>,
    /// Notified when a CustomResourceDefinition or an APIService changes.
    redefined: Notify,
}

impl Discovery {
    /// The result of the latest discovery.
    #[must_use]
    pub fn served(&self) -> Arc<Served> {
        self.0.served.borrow().clone()
    }

    /// Subscribes to [`Self::served`].
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Arc<Served>> {
        self.0.served.subscribe()
    }

    /// Subscribes to the definitions. They are known earlier than discovery lists their resources.
    #[must_use]
    pub fn definitions(&self) -> watch::Receiver<Definitions> {
        self.0.definitions.subscribe()
    }

    /// Returns the UID of the established CustomResourceDefinition that serves a resource.
    #[must_use]
    pub fn definition_uid(&self, gvr: &Gvr) -> Option<String> {
        let definitions = self.0.definitions.borrow();
        let serving = definitions.get(&gvr.group_resource()).filter(|it| it.serves(&gvr.version))?;
        Some(serving.metadata.uid.clone().unwrap_or_default())
    }

    /// Asks for another discovery, because a resource is missing. Subscribers are notified of it even if nothing has
    /// changed, so that they can ask again.
    pub fn look_again(&self) {
        self.0.is_wanted.send_if_modified(|is_wanted| !std::mem::replace(is_wanted, true));
    }

    /// Records the result of a discovery.
    pub fn set(&self, resources: Vec<ApiResource>) {
        let was_wanted = self.0.is_wanted.send_replace(false);
        self.0.served.send_if_modified(|served| {
            let has_changed = !served.is_discovered() || served.all() != resources;
            if has_changed {
                *served = Arc::new(served.followed_by(resources));
            }
            has_changed || was_wanted
        });
    }

    /// Runs one discovery, and retries until it succeeds. Cancel-safe.
    pub async fn discover(&self, client: &dyn ApiClient) {
        loop {
            match client.resources().await {
                Ok(resources) => return self.set(resources),
                Err(error) => {
                    tracing::warn!(%error, "the resources of the API could not be discovered, retrying");
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Keeps the resources and the definitions current until the future is dropped.
    pub async fn follow(&self, caches: &Caches, coverage: Coverage) {
        let may_be_served = |gvr| {
            let served = self.served();
            !served.is_discovered() || served.serves(gvr)
        };

        let crds =
            may_be_served(&CUSTOM_RESOURCE_DEFINITIONS).then(|| caches.all(&CUSTOM_RESOURCE_DEFINITIONS));
        let this = self.clone();
        let _crds = crds.as_ref().map(|crds| crds.subscribe(move |delta| this.redefine(delta)));

        let is_complete = coverage == Coverage::AllResources;
        let services = (is_complete && may_be_served(&API_SERVICES)).then(|| caches.all(&API_SERVICES));
        let state = self.0.clone();
        let _services = services.as_ref().map(|it| it.subscribe(move |_| state.redefined.notify_one()));

        // Without its definition, a custom resource would look like one of an aggregated API.
        if let Some(crds) = &crds {
            let _either = timeout(DEFINITIONS_TIMEOUT, crds.synced()).await;
        }
        self.repeat(caches.client().as_ref(), is_complete.then_some(SLOW_INTERVAL)).await;
    }

    /// Discovers whenever that is due, and at least once in `interval`.
    async fn repeat(&self, client: &dyn ApiClient, interval: Option<Duration>) {
        let mut is_wanted = self.0.is_wanted.subscribe();
        let mut rechecks = RECHECKS.into_iter();
        // The consecutive discoveries during which a resource was missing.
        let mut looks = 0_u32;

        loop {
            self.discover(client).await;

            let delay = rechecks.next().map(Duration::from_secs).or(interval);
            let next_look = Instant::now() + if looks < FAST_LOOKS { FAST_INTERVAL } else { SLOW_INTERVAL };
            let wanted = async {
                // This cannot fail, because `self` has the sender.
                let _ = is_wanted.wait_for(|is_wanted| *is_wanted).await;
                // Nothing was missing for a whole interval, so another search begins.
                if Instant::now() > next_look {
                    looks = 0;
                }
                sleep_until(next_look).await;
            };
            let is_redefined = tokio::select! {
                () = self.0.redefined.notified() => true,
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => false,
                () = wanted => false,
            };

            if is_redefined {
                rechecks = RECHECKS.into_iter();
            }
            looks = if *is_wanted.borrow() && !is_redefined { looks.saturating_add(1) } else { 0 };
        }
    }

    fn redefine(&self, delta: &Delta) {
        let Some(name) = delta.latest().map(|crd| crd.name()) else { return };
        let new = delta.new.as_deref().and_then(read_definition);

        self.0.definitions.send_if_modified(|all| {
            let old = match new {
                Some(new) => all.insert(name.to_owned(), new),
                None => all.remove(name),
            };
            old.as_ref() != all.get(name)
        });
        self.0.redefined.notify_one();
    }

    /// Returns once a resource gets a definition or appears in discovery. Cancel-safe.
    pub(crate) async fn appeared(&self, gvr: &Gvr) {
        let mut served = self.changes();
        let mut definitions = self.definitions();
        let uid = self.definition_uid(gvr);
        let was_served = self.served().serves(gvr);

        loop {
            tokio::select! {
                _ = served.changed() => {}
                _ = definitions.changed() => {}
            }
            let is_redefined = self.definition_uid(gvr).is_some_and(|now| Some(now) != uid);
            if is_redefined || !was_served && self.served().serves(gvr) {
                return;
            }
        }
    }
}

/// A CRD that cannot be read defines nothing.
fn read_definition(crd: &Object) -> Option<Definition> {
    let mut definition = Definition::decode(crd)
        .inspect_err(
            |error| tracing::warn!(error = %ErrorChain(error), "ignoring a CustomResourceDefinition"),
        )
        .ok()?;

    // Without these, a change of the schema alone is no change. kubectl's annotation is a copy of the whole object.
    definition.metadata.resource_version = None;
    definition.metadata.generation = None;
    definition.metadata.managed_fields = None;
    if let Some(annotations) = &mut definition.metadata.annotations {
        annotations.retain(|key, _| key.contains(ORLOP_GROUP));
    }
    Some(definition)
}

/// Looks one resource up in discovery.
///
/// # Errors
/// `NotFound` if it is not served, or the error of the request.
pub async fn describe(client: &dyn ApiClient, gvr: &Gvr) -> Result<ApiResource, ApiError> {
    client.resources().await?.into_iter().find(|resource| resource.gvr == *gvr).ok_or_else(|| {
        Status::failure(Reason::NotFound, format!("the API does not serve it in {}", gvr.api_version()))
            .into()
    })
}
