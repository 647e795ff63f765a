//! The pages of the cluster, for a browser.
