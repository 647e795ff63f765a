//! The operations that a pod worker runs, and their results.
//!
//! Each group of operations is a struct that holds only its own dependencies. None of them knows the worker.

pub(crate) mod containers;
pub(crate) mod environment;
pub(crate) mod sandboxes;
pub(crate) mod start;

use super::lifecycle::HookError;
use super::model::Instance;
use super::probe::{ProbeKind, ProbeResult};
use crate::dra::error::DraError;
use crate::images::ImageFailure;
use crate::volumes::Setup;
use containers::ResizeError;
use orlop_apimachinery::Object;
use orlop_client::ApiError;
use orlop_container::RuntimeError;
use orlop_container::cri::PodSandboxStatus;
use sandboxes::SandboxError;
use start::StartError;
use std::sync::Arc;

/// The result of an operation.
pub(crate) enum Outcome {
    Volumes(Setup),
    Refreshed(Setup),
    ClaimsPrepared(Result<(), DraError>),
    ClaimsUnprepared(Result<(), DraError>),
    Unmounted(std::io::Result<()>),
    Sandbox { attempt: u32, result: Result<PodSandboxStatus, SandboxError> },
    SandboxStopped(Result<(), RuntimeError>),
    SandboxRemoved { id: Box<str>, result: Result<(), RuntimeError> },
    SandboxSeen { id: Box<str>, result: Result<PodSandboxStatus, RuntimeError> },
    Image { at: usize, name: Option<String>, result: Result<Box<str>, ImageFailure> },
    Started { at: usize, result: Result<Instance, StartError> },
    Hook { at: usize, id: Box<str>, result: Result<(), HookError> },
    Killed { at: usize, id: Box<str>, result: Result<Option<Instance>, RuntimeError> },
    Seen { id: Box<str>, result: Result<(String, Instance), RuntimeError> },
    Removed { at: usize, id: Box<str>, result: Result<(), RuntimeError> },
    Probed { at: usize, kind: ProbeKind, id: Box<str>, probe_result: ProbeResult },
    StatusSent { patch: serde_json::Value, result: Result<Arc<Object>, ApiError> },
    Resized(Result<(), ResizeError>),
    Forgotten(Result<(), ApiError>),
}
