//! `batch/v1`

mod cronjobs;
mod indexes;
mod job_spec;
mod job_status;
mod jobs;
mod policies;

use crate::row::{Resource, Subresource};

pub(crate) fn rows() -> Vec<Resource> {
    vec![
        Resource::new("batch", "cronjobs", "CronJob", cronjobs::CronJobs)
            .short(&["cj"])
            .in_all()
            .with([Subresource::status()]),
        Resource::new("batch", "jobs", "Job", jobs::Jobs).in_all().with([Subresource::status()]),
    ]
}
