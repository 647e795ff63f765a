//! Deletes the objects of an installation whose replicas have stopped. Every step can be repeated.
//!
//! Invariant: the guard's policy exists for as long as Plugins can be written.

use crate::grants::writer::{self, MANAGED_BY, ObjectId};
use crate::installation::NAME;
use crate::{certificate, crds, diagnostics, guard, replicas};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Api, ApiClient, ApiError, ListOptions};
use orlop_types::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, LEASES, MUTATING_WEBHOOK_CONFIGURATIONS, SECRETS,
    VALIDATING_ADMISSION_POLICIES, VALIDATING_ADMISSION_POLICY_BINDINGS, VALIDATING_WEBHOOK_CONFIGURATIONS,
};
use std::time::{Duration, Instant};

const CRD_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Why the removal has stopped. It can be run again.
#[derive(Debug, thiserror::Error)]
pub enum UninstallError {
    #[error("cannot {action}")]
    Api {
        action: String,
        #[source]
        source: Box<ApiError>,
    },
    #[error(
        "the CRD {0} is still being deleted; remove the finalizers of its objects, and run this command again"
    )]
    CrdRemains(&'static str),
}

fn failed(action: String) -> impl FnOnce(ApiError) -> UninstallError {
    |error| UninstallError::Api { action, source: Box::new(error) }
}

pub struct Uninstaller<'a> {
    pub client: &'a dyn ApiClient,
    pub dry_run: bool,
    /// Receives the name of each object that is deleted, or would be.
    pub report: &'a (dyn Fn(&str) + Sync),
}

impl Uninstaller<'_> {
    /// Deletes the webhook configurations, the RBAC objects of plugins, the Leases and the Secrets.
    ///
    /// # Errors
    /// See [`UninstallError`].
    pub async fn detach(&self, namespace: &str) -> Result<(), UninstallError> {
        if !self.dry_run
            && self.exists(&ObjectId::new(&VALIDATING_ADMISSION_POLICY_BINDINGS, "", NAME)).await?
        {
            let restricted = guard::restrict_to_administrators(self.client).await;
            restricted.map_err(failed("restrict Plugins to administrators".to_owned()))?;
        }

        // The webhooks could reject the other deletions.
        for gvr in [&MUTATING_WEBHOOK_CONFIGURATIONS, &VALIDATING_WEBHOOK_CONFIGURATIONS] {
            self.delete(gvr, "", NAME).await?;
        }
        for gvr in writer::RESOURCES {
            self.delete_labeled(gvr, "", format!("{MANAGED_BY}={NAME}"), |object| {
                writer::owner(object).is_some()
            })
            .await?;
        }

        self.delete_labeled(&LEASES, namespace, replicas::LABEL.to_owned(), |_| true).await?;
        for name in [replicas::CONTROLLERS_LEASE, replicas::SCHEDULER_LEASE] {
            self.delete(&LEASES, namespace, name).await?;
        }
        for name in std::iter::once(certificate::SECRET).chain(diagnostics::SECRETS) {
            self.delete(&SECRETS, namespace, name).await?;
        }
        Ok(())
    }

    /// Deletes the CRDs with their objects, and then the guard's policy.
    ///
    /// # Errors
    /// See [`UninstallError`].
    pub async fn purge(&self) -> Result<(), UninstallError> {
        for name in crds::NAMES {
            self.delete(&CUSTOM_RESOURCE_DEFINITIONS, "", name).await?;
        }

        let deadline = Instant::now() + CRD_TIMEOUT;
        for name in crds::NAMES {
            while !self.dry_run && self.exists(&ObjectId::new(&CUSTOM_RESOURCE_DEFINITIONS, "", name)).await?
            {
                if Instant::now() > deadline {
                    return Err(UninstallError::CrdRemains(name));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }

        self.delete(&VALIDATING_ADMISSION_POLICY_BINDINGS, "", NAME).await?;
        self.delete(&VALIDATING_ADMISSION_POLICIES, "", NAME).await
    }

    async fn delete_labeled(
        &self,
        gvr: &Gvr,
        namespace: &str,
        label_selector: String,
        is_own: fn(&Object) -> bool,
    ) -> Result<(), UninstallError> {
        let list = Api::dynamic(self.client, gvr, namespace)
            .list_matching(&ListOptions::labels(label_selector))
            .await;

        for object in
            list.map_err(failed(format!("list {}", gvr.resource)))?.iter().filter(|object| is_own(object))
        {
            self.delete(gvr, object.namespace(), object.name()).await?;
        }
        Ok(())
    }

    async fn delete(&self, gvr: &Gvr, namespace: &str, name: &str) -> Result<(), UninstallError> {
        let id = ObjectId::new(gvr, namespace, name);
        let existed = if self.dry_run {
            self.exists(&id).await?
        } else {
            id.api(self.client).delete(name).await.map_err(failed(format!("delete {id}")))?
        };

        if existed {
            (self.report)(&id.to_string());
        }
        Ok(())
    }

    async fn exists(&self, id: &ObjectId) -> Result<bool, UninstallError> {
        id.api(self.client)
            .get_opt(&id.name)
            .await
            .map(|found| found.is_some())
            .map_err(failed(format!("read {id}")))
    }
}
