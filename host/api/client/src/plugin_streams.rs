//! What plugins say and do at the moment: their logs, and recordings of their calls.
//!
//! The API server knows no plugin; whoever runs them answers.

use bytes::Bytes;
use futures::stream::BoxStream;
use orlop_apimachinery::Status;
use std::collections::BTreeMap;

/// Whoever runs the plugins. The plugin is that of a `Plugin` object, which exists; the parameters are those of the
/// query, each with its first value. A stream ends when it is dropped.
pub trait PluginStreams: Send + Sync + 'static {
    /// What the plugin logs.
    ///
    /// # Errors
    /// What the client gets.
    fn log(
        &self,
        plugin: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<BoxStream<'static, Bytes>, Status>;

    /// The plugin's calls, with all that it is shown.
    ///
    /// # Errors
    /// What the client gets.
    fn record(
        &self,
        plugin: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<BoxStream<'static, Bytes>, Status>;
}
