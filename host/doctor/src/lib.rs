//! Causes and remedies of a sick cluster.
