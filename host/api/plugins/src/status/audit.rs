//! `status.audit`: the results of an admission plugin's continuous audit.

use orlop_types::string_enum;
use serde::{Deserialize, Serialize};

/// `status.audit`. It serializes as a merge patch, in which an absent value removes its field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AuditStatus {
    /// How far the audit has got.
    pub state: AuditState,
    /// What is missing.
    pub message: Option<String>,
    /// The revision that audits.
    pub revision: Option<u64>,
    /// Absent until all objects have been tried.
    pub summary: Option<AuditSummary>,
    /// When all objects were last checked, in the format of RFC 3339.
    pub last_pass_time: Option<String>,
}

string_enum! {
    /// `status.audit.state`
    #[derive(Default)]
    pub enum AuditState {
        /// The revision has not checked all objects yet.
        #[default]
        Running,
        /// All objects were checked, and all reports were written.
        Complete,
        /// The message says what is missing.
        Incomplete,
    }
}

/// The number of objects with each result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditSummary {
    /// The plugin admits them.
    pub pass: u64,
    /// The plugin denies them.
    pub fail: u64,
    /// The plugin warns about them.
    pub warn: u64,
    /// The plugin fails on them.
    pub error: u64,
    /// They would not pass, but a PolicyException covers them.
    pub skip: u64,
}
