//! Validates the annotations with which a Job is requeued, or its tasks are cancelled.

use super::settings::{ANNOTATIONS, Source, get};
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_apimachinery::field::invalid;
use orlop_batch::{CANCELLED_INDEXES_ANNOTATION, REQUEUES_LEFT_ANNOTATION};
use serde_json::Value;

/// Rejects a new value that the Job controller would not obey.
pub(super) fn check(target: &Target<'_>, job: &Value, old: Option<&Value>) -> Result<(), Status> {
    let job = Source::root(job);
    let changed =
        |key| job.annotation(key).filter(|new| Some(*new) != old.and_then(|old| get(old, ANNOTATIONS, key)));
    let mut errors = Vec::new();

    if let Some(count) = changed(REQUEUES_LEFT_ANNOTATION)
        && count.parse::<u32>().is_err()
    {
        let path = job.at(ANNOTATIONS, REQUEUES_LEFT_ANNOTATION);
        errors.push(invalid(&path, count, "must be a number of 0 or more, such as 5"));
    }

    if let Some(list) = changed(CANCELLED_INDEXES_ANNOTATION) {
        let path = job.at(ANNOTATIONS, CANCELLED_INDEXES_ANNOTATION);
        if job.object["spec"]["backoffLimitPerIndex"].is_null() {
            errors.push(invalid(&path, list, "needs a Job with spec.backoffLimitPerIndex"));
        } else if !list.split(',').all(is_interval) {
            errors.push(invalid(&path, list, "must be a list of indexes without spaces, such as 1,3-5"));
        }
    }

    if errors.is_empty() { Ok(()) } else { Err(Status::invalid("batch", "Job", target.name, errors)) }
}

fn is_interval(text: &str) -> bool {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    matches!((first.parse::<u32>(), last.parse::<u32>()), (Ok(first), Ok(last)) if first <= last)
}
