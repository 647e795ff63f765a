//! The search for objects of all kinds.

use serde::Serialize;

/// The response of `api/search`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SearchResults {
    /// The best matches first.
    pub items: Vec<SearchMatch>,
    /// Includes the matches that are left out.
    pub total: usize,
}

/// An object that matches.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SearchMatch {
    pub group: String,
    pub resource: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
}
