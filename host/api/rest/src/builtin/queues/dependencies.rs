//! Validates `orlop.dev/dependencies`. Where it has no effect it is an error, because the job would start too early.

use super::gangs::is_job;
use super::settings::{ANNOTATIONS, Source};
use orlop_admission::metadata;
use orlop_apimachinery::field::{forbidden, invalid};
use orlop_apimachinery::status::Cause;
use orlop_batch::{DEPENDENCIES_ANNOTATION, Dependency, QUEUE_LABEL};

/// Checks an object or a template. `is_queued` tells whether its pods get a queue.
pub(super) fn check(source: &Source<'_>, is_queued: bool) -> Option<Cause> {
    let written = source.annotation(DEPENDENCIES_ANNOTATION)?;
    let path = source.at(ANNOTATIONS, DEPENDENCIES_ANNOTATION);

    let is_job_template = source.kind().is_empty() && source.object["spec"]["template"].is_object();
    if !is_job(source) && !is_job_template {
        return Some(forbidden(
            &path,
            "works only in the metadata of a Job or a Job template; move it there",
        ));
    }
    if !is_queued {
        return Some(forbidden(&path, &format!("works only on a queued Job; add the label {QUEUE_LABEL}")));
    }

    let name = metadata::text(source.object, "name");
    match Dependency::parse_list(written) {
        Err(error) => Some(invalid(&path, written, &error.to_string())),
        Ok(dependencies) if is_job(source) && dependencies.iter().any(|it| it.job == name) => {
            Some(invalid(&path, written, "a Job cannot depend on itself"))
        }
        Ok(_) => None,
    }
}
