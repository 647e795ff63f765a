//! The modules of plugin revisions, and replays of recordings against them.

use serde::{Deserialize, Serialize};

/// The response of `api/module`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct PluginModule {
    /// Base64.
    pub module: String,
}

/// The response of `api/replay`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ReplayResult {
    /// Whether the revision responds to every call as recorded.
    pub same: bool,
    /// The output of `orlop plugin replay`.
    pub report: String,
}
