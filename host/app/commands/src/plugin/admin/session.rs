//! What the caller provides to an operation.

use crate::plugin::admin::Progress;
use crate::plugin::admin::api::api;
use kube::api::{Api, DynamicObject};
use orlop_client::HttpsClient;
use orlop_plugin_set::object::{Builtins, PLUGINS};
use orlop_plugin_tools::interpreters::InterpreterStore;

/// What this binary and this host have, and where messages go.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) builtins: Builtins,
    pub(crate) interpreters: InterpreterStore,
    pub(crate) progress: &'static dyn Progress,
}

/// A user's connection to a cluster.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) environment: Environment,
    pub(crate) client: kube::Client,
    /// The same connection, for the host's libraries.
    pub(crate) api_client: HttpsClient,
    pub(crate) plugins: Api<DynamicObject>,
}

impl Session {
    /// Sends no request. [`check`](crate::plugin::admin::attached::check) tells whether the cluster has Plugins.
    pub(crate) fn new(environment: Environment, client: kube::Client, api_client: HttpsClient) -> Self {
        let plugins = api(client.clone(), "Plugin", &PLUGINS.resource);
        Self { environment, client, api_client, plugins }
    }

    pub(crate) fn progress(&self) -> &'static dyn Progress {
        self.environment.progress
    }
}
