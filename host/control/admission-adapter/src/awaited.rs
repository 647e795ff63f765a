//! Delays, and then rejects, the requests that a plugin would check if this master had loaded its active revision.

use super::chain::is_namespace;
use super::failure::{self, Cause};
use super::{PluginAdmission, audit, matching};
use orlop_apimachinery::Status;
use orlop_client::admission::{AdmissionRequest, Verdict};
use orlop_client::{Confinement, DynamicApi};
use orlop_plugin_set::PluginSet;
use orlop_plugin_set::scope::Scope;
use orlop_plugin_set::selection::Selection;
use orlop_types::resources::NAMESPACES;
use std::time::Instant;

/// Selects plugins by the names of their objects.
type Filter<'a> = dyn Fn(&str) -> bool + Sync + 'a;

/// The rejected requests of a batch, by position.
#[derive(Default)]
pub(super) struct Rejections {
    verdicts: Vec<(usize, Verdict)>,
    /// For the requests that are admitted without an optional plugin.
    warnings: Vec<(usize, String)>,
    /// The latest time until which one of the missing plugins is worth waiting for.
    deadline: Option<Instant>,
}

impl Rejections {
    /// Replaces the verdicts of the rejected requests.
    pub(super) fn apply(self, mut verdicts: Vec<Verdict>) -> Vec<Verdict> {
        for (position, warning) in self.warnings {
            if let Some(verdict) = verdicts.get_mut(position) {
                verdict.warnings.push(warning);
            }
        }

        for (position, rejection) in self.verdicts {
            if let Some(verdict) = verdicts.get_mut(position) {
                *verdict = rejection;
            }
        }
        verdicts
    }
}

impl PluginAdmission {
    /// Waits for the plugins that these requests need, and rejects the requests whose plugins stay missing.
    pub(super) async fn await_plugins(
        &self,
        requests: &[AdmissionRequest],
        is_called: &Filter<'_>,
    ) -> Rejections {
        if self.sets.borrow().awaited.is_empty() {
            return Rejections::default();
        }

        let mut sets = self.sets.clone();
        loop {
            let set = sets.borrow_and_update().clone();
            let rejections = self.rejections(&set, requests, is_called).await;

            let Some(deadline) = rejections.deadline else { return rejections };
            if !matches!(tokio::time::timeout_at(deadline.into(), sets.changed()).await, Ok(Ok(()))) {
                return rejections;
            }
        }
    }

    async fn rejections(
        &self,
        set: &PluginSet,
        requests: &[AdmissionRequest],
        is_called: &Filter<'_>,
    ) -> Rejections {
        let mut rejections = Rejections::default();
        for (position, request) in requests.iter().enumerate() {
            for (name, awaited) in &set.awaited {
                if !is_called(name) || !self.needs(awaited.scope.as_ref(), request).await {
                    continue;
                }

                let message = failure::message(&awaited.plugin, &awaited.message);
                rejections.deadline = rejections.deadline.max(awaited.deadline);
                if awaited.is_mandatory {
                    rejections.verdicts.push((position, Verdict::deny(Status::internal(message))));
                    break;
                }
                rejections.warnings.push((position, message));
            }
        }
        rejections
    }

    /// Whether the request needs the verdict of a plugin with this scope. Whatever cannot be read counts as a match.
    async fn needs(&self, scope: Option<&Scope>, request: &AdmissionRequest) -> bool {
        let nodes_only = scope.is_some_and(|scope| scope.nodes_only);
        if failure::is_exempt(nodes_only, request, Cause::Plugin) || audit::writes_report(request) {
            return false;
        }

        let Some(scope) = scope else { return true };

        let selectors = Selection::new(scope.namespace_selector.as_ref(), scope.object_selector.as_ref());
        let mut selection = selectors.unwrap_or_default();
        selection.confinement = Confinement::new(scope.namespaces.as_ref());

        matching::receives(&scope.rules, nodes_only, &selection, request)
            && self.selects_namespace(&selection, request).await
    }

    pub(super) async fn selects_namespace(&self, selection: &Selection, request: &AdmissionRequest) -> bool {
        match &request.object {
            Some(itself) if is_namespace(request) && request.subresource.is_empty() => {
                selection.takes_namespace(itself)
            }
            _ if request.namespace.is_empty() || !selection.has_namespaces() => true,
            _ => {
                let stored =
                    DynamicApi::dynamic(&*self.client, &NAMESPACES, "").get(&request.namespace).await;
                let namespace = stored.ok().and_then(|stored| stored.parse().ok());
                namespace.is_none_or(|namespace| selection.takes_namespace(&namespace))
            }
        }
    }
}
