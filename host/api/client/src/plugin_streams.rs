//! Live streams from plugins: their logs, and recordings of their calls.
//!
//! The API server knows nothing about plugins, so the component that runs them implements this trait.

use bytes::Bytes;
use futures::stream::BoxStream;
use orlop_apimachinery::Status;
use std::collections::BTreeMap;

/// Streams data from running plugins. The plugin name is that of an existing `Plugin` object. The parameters are the
/// query parameters, each with its first value. A stream ends when it is dropped.
pub trait PluginStreams: Send + Sync + 'static {
    /// Streams the plugin's log.
    ///
    /// # Errors
    /// Returns the `Status` to send to the client.
    fn log(
        &self,
        plugin: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<BoxStream<'static, Bytes>, Status>;

    /// Streams the plugin's calls with all their input.
    ///
    /// # Errors
    /// Returns the `Status` to send to the client.
    fn record(
        &self,
        plugin: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<BoxStream<'static, Bytes>, Status>;
}
