//! Operates the batch queue with a user's permissions: finds, explains and controls jobs, submits them, reports usage,
//! and adds users. It does the work of `orlop queue`.
//!
//! An operation takes a client, or a [`Submitter`] if it acts from this host, and returns values. One that waits
//! reports through a callback. Nothing here prints or prompts, so text from other users is returned as it is.
//!
//! [`records`] lists the queue's own objects, and [`reference`](mod@reference) finds the job that an argument names. The
//! operations then read and change that job's Job and pods. What a user may not list comes from the dashboard.
//!
//! `orlop-submit` builds the Job of a submission, without I/O.
#![forbid(unsafe_code)]

pub mod add_user;
mod batch_job;
pub mod control;
mod dashboard;
mod directories;
pub mod explain;
pub mod extend;
pub mod in_job;
pub mod job_files;
pub mod list;
pub mod own_jobs;
pub mod records;
pub mod reference;
pub mod shell;
pub mod submit;
mod submitter;
pub mod tasks;
pub mod tree;
pub mod usage;

pub use submitter::Submitter;
