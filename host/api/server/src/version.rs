//! `/version`

use crate::config::Origin;
use serde_json::{Value, json};

/// `gitVersion`: the Kubernetes version that is implemented, and the Orlop version.
pub const GIT_VERSION: &str = concat!("v1.36.0+orlop.", env!("CARGO_PKG_VERSION"));

/// `/version`
#[must_use]
pub fn version(origin: &Origin) -> Value {
    json!({
        "major": "1",
        "minor": "36",
        "emulationMajor": "1",
        "emulationMinor": "36",
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": "35",
        "gitVersion": GIT_VERSION,
        "gitCommit": origin.commit,
        "gitTreeState": origin.tree_state,
        "buildDate": origin.date,
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, platform()),
    })
}

const fn platform() -> &'static str {
    if cfg!(target_arch = "x86_64") {
        "amd64"
    } else if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        std::env::consts::ARCH
    }
}
