//! What the caller provides to an operation.

use crate::Progress;
use crate::api::api;
use kube::api::{Api, DynamicObject};
use orlop_client::HttpsClient;
use orlop_plugin_set::object::{Builtins, PLUGINS};
use orlop_plugin_tools::interpreters::InterpreterStore;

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
    pub(crate) client: kube::Client,
    /// The same connection, for the host's libraries.
    pub(crate) api_client: HttpsClient,
    pub(crate) plugins: Api<DynamicObject>,
}

impl Session {
    /// Sends no request. [`check`](crate::attached::check) tells whether the cluster has Plugins.
    pub fn new(environment: Environment, client: kube::Client, api_client: HttpsClient) -> Self {
        let plugins = api(client.clone(), "Plugin", &PLUGINS.resource);
        Self { environment, client, api_client, plugins }
    }

    pub(crate) fn progress(&self) -> &'static dyn Progress {
        self.environment.progress
    }
}
