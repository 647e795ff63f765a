//! Operates the batch queue with a user's permissions: finds, explains and controls jobs, submits them, reports usage,
//! and adds users. It does the work of `orlop queue`.
//!
//! An operation takes an [`Api`], or a [`Submitter`] if it acts from this host, and returns values. One that waits
//! reports through a callback. Nothing here prints or prompts, so text from other users is returned as it is.
//!
//! `orlop-submit` builds the Job of a submission, without I/O.

pub(crate) mod add_user;
#[path = "api.rs"]
pub(crate) mod api;
pub(crate) mod control;
#[path = "directories.rs"]
mod directories;
pub(crate) mod explain;
pub(crate) mod extend;
pub(crate) mod in_job;
#[path = "job_files.rs"]
pub(crate) mod job_files;
pub(crate) mod list;
#[path = "own_jobs.rs"]
pub(crate) mod own_jobs;
#[path = "reference.rs"]
pub(crate) mod reference;
pub(crate) mod shell;
pub(crate) mod submit;
#[path = "submitter.rs"]
mod submitter;
#[path = "tasks.rs"]
pub(crate) mod tasks;
pub(crate) mod tree;
pub(crate) mod usage;

pub(crate) use api::Api;
pub(crate) use submitter::Submitter;
