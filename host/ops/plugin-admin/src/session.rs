//! What the caller provides to an operation.

use crate::Progress;
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, HttpsClient};
use orlop_plugin_api::Plugin;
use orlop_plugin_set::object::Builtins;
use orlop_plugin_tools::interpreters::InterpreterStore;
use orlop_types::DecodeError;

pub(crate) const FIELD_MANAGER: &str = "orlop-plugin";
/// The manager of rollbacks and promotions, which must survive a sync. `kubectl apply --server-side` takes over all
/// fields of [`FIELD_MANAGER`], because that writes the last-applied configuration.
pub(crate) const REVISION_MANAGER: &str = "orlop-plugin-revisions";

/// What this binary and this host have, and where messages go.
#[derive(Clone)]
pub struct Environment {
    pub builtins: Builtins,
    pub interpreters: InterpreterStore,
    pub progress: &'static dyn Progress,
}

/// A user's connection to a cluster.
#[derive(Clone)]
pub struct Session {
    pub(crate) environment: Environment,
    pub(crate) client: HttpsClient,
}

impl Session {
    /// Sends no request. [`check`](crate::attached::check) tells whether the cluster has Plugins.
    pub const fn new(environment: Environment, client: HttpsClient) -> Self {
        Self { environment, client }
    }

    pub(crate) fn plugins(&self) -> Api<'_, Plugin> {
        Api::all(&self.client).with_field_manager(FIELD_MANAGER)
    }

    pub(crate) fn progress(&self) -> &'static dyn Progress {
        self.environment.progress
    }

    /// Warns of an item of a list that cannot be read, so that the command can continue with the others.
    pub(crate) fn readable<K>(&self, decoded: Result<K, DecodeError>) -> Option<K> {
        let progress = self.progress();
        decoded
            .inspect_err(|error| progress.warning(&progress.printable(&ErrorChain(error).to_string())))
            .ok()
    }
}
