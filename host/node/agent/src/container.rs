//! Translates a pod's spec into requests for the runtime: environment, files, and the sandbox and container
//! configuration. The code is pure, except that it reads the host's resolver configuration.

pub(crate) mod admit;
pub(crate) mod config;
pub(crate) mod confinement;
pub(crate) mod dns;
pub(crate) mod env;
pub(crate) mod fields;
pub(crate) mod files;
pub(crate) mod nvidia;
pub(crate) mod sandbox;
pub(crate) mod services;
pub(crate) mod sysctls;
