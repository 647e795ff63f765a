//! Runs an audit for each active revision with `spec.audit` while this master leads, and cleans up after the others.
//!
//! The reports of a deleted Plugin are left to the garbage collector.

use super::publisher;
use super::report::Owner;
use super::runner::Runner;
use super::status;
use crate::PluginAdmission;
use crate::chain::Link;
use futures::future::BoxFuture;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{ApiClient, ApiError, Cache, Informer, ListOptions};
use orlop_plugin::Kind;
use orlop_plugin_api::{AuditState, AuditStatus, Plugin, PluginStatus};
use orlop_plugin_set::PluginProvider;
use orlop_plugin_set::access::Access;
use orlop_types::Decode;
use orlop_types::resources::PLUGINS;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

/// How often the leadership is checked, and a failed clean-up is retried.
const RESYNC: Duration = Duration::from_secs(2);
/// The index, and its only value, of the Plugins that have `status.audit`.
const AUDITED: &str = "audited";
const NOT_RUNNING: &str = "the plugin is not running, so its reports are outdated";

/// The dependencies of audits.
pub struct Supervisor {
    pub admission: Arc<PluginAdmission>,
    pub manager: Arc<dyn PluginProvider>,
    pub access: Arc<dyn Access>,
    /// Acts as [`super::USER`].
    pub client: Arc<dyn ApiClient>,
    pub tasks: TaskTracker,
}

struct Running {
    owner: Owner,
    task: JoinHandle<Option<()>>,
}

impl Supervisor {
    /// Returns when the plugin system stops.
    pub fn run(self) -> BoxFuture<'static, ()> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.supervise())
    }

    async fn supervise(self) {
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        let (plugins, following) =
            Informer::new(self.client.clone(), PLUGINS.clone(), ListOptions::default())
                .with_index(AUDITED, Box::new(index_audited))
                .with_handler(Box::new(move |_| notify.notify_one()))
                .start(self.admission.cancel.clone());

        let supervising = async {
            if self.manager.complete().wait_for(|is_complete| *is_complete).await.is_err() {
                return;
            }

            // By the revision's number in this process.
            let mut running = HashMap::new();
            loop {
                let has_audits = self.reconcile(&plugins, &mut running).await;
                tokio::select! {
                    () = changed.notified() => {}
                    () = orlop_polling::tick(RESYNC), if has_audits => {}
                }
            }
        };

        tokio::select! {
            () = following => {}
            () = supervising => {}
        }
    }

    /// Returns whether any plugin has or had an audit.
    async fn reconcile(&self, plugins: &Cache, running: &mut HashMap<u64, Running>) -> bool {
        let chain = self.admission.chain();
        let links: Vec<_> =
            chain.links().iter().filter(|link| !link.idle && link.active.audit().is_some()).collect();
        let leads = self.manager.leads_for(Kind::Admission);

        let mut outdated = std::mem::take(running);
        let mut new = Vec::new();
        for link in &links {
            let Some(owner) = owner(link, plugins).filter(|_| leads) else { continue };
            let revision = link.active.revision;
            if outdated.get(&revision).is_some_and(|audit| audit.owner == owner) {
                running.extend(outdated.remove_entry(&revision));
            } else {
                new.push((link, owner));
            }
        }

        // An old audit must not overwrite what its successor writes.
        for audit in outdated.into_values() {
            audit.task.abort();
            let _ = audit.task.await;
        }
        for (link, owner) in new {
            running.insert(link.active.revision, self.start(link, owner));
        }

        let audited = plugins.by_index(AUDITED, AUDITED);
        for plugin in &audited {
            let has_stopped = leads && links.iter().all(|link| link.active.object != plugin.name());
            if has_stopped && let Err(error) = self.clean_up(plugin).await {
                tracing::warn!(plugin = plugin.name(), %error, "the reports of a plugin could not be cleaned up");
            }
        }
        !links.is_empty() || !audited.is_empty()
    }

    fn start(&self, link: &Link, owner: Owner) -> Running {
        let runner = Runner::new(
            link,
            owner.clone(),
            &self.admission.context,
            self.client.clone(),
            self.access.clone(),
            self.manager.sets(),
        );
        let task = self.tasks.spawn(self.admission.cancel.clone().run_until_cancelled_owned(runner.run()));
        Running { owner, task }
    }

    /// Deletes the reports if the audit was switched off, and otherwise marks them as outdated.
    async fn clean_up(&self, plugin: &Object) -> Result<(), ApiError> {
        let Plugin { spec, status: stored, .. } = Plugin::decode(plugin)?;
        let active = self.manager.sets().borrow().plugins.get(plugin.name()).cloned();
        let is_off = match active {
            Some(active) => active.audit().is_none(),
            None => spec.audit.is_none() || !spec.is_enabled(),
        };

        if is_off {
            publisher::delete_all(&*self.client, plugin.name()).await?;
        } else if stored.audit.is_some_and(|audit| audit.message.as_deref() == Some(NOT_RUNNING)) {
            return Ok(());
        }

        let status = (!is_off).then(|| AuditStatus {
            state: AuditState::Incomplete,
            message: Some(NOT_RUNNING.to_owned()),
            revision: None,
            summary: None,
            last_pass_time: None,
        });
        status::write(&*self.client, plugin.name(), plugin.uid(), status.as_ref()).await
    }
}

fn index_audited(plugin: &Object) -> Vec<String> {
    match PluginStatus::of(plugin) {
        Ok(status) => Vec::from_iter(status.audit.map(|_| AUDITED.to_owned())),
        Err(error) => {
            tracing::warn!(error = %ErrorChain(&error), "the reports of a plugin are not cleaned up");
            Vec::new()
        }
    }
}

/// Returns `None` until the revision is recorded, and while the Plugin is being deleted.
fn owner(link: &Link, plugins: &Cache) -> Option<Owner> {
    let plugin = plugins.get("", &link.active.object).filter(|plugin| !plugin.is_being_deleted())?;
    let revision = link.active.number();
    (revision > 0).then(|| Owner { name: plugin.name().to_owned(), uid: plugin.uid().to_owned(), revision })
}
