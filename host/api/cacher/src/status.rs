//! Converts the errors of lower layers to `Status`.

use crate::storage::StorageError;
use orlop_apimachinery::status::{Cause, Details};
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_store::StoreError;

/// Converts a store error for clients.
pub fn from_store(error: &StoreError) -> Status {
    match error {
        StoreError::Compacted { .. } => expired(),
        StoreError::Future { requested, current } => too_large_revision(*requested, *current),
        StoreError::Unavailable | StoreError::SlowWatcher => with_retry(
            Status::failure(Reason::ServiceUnavailable, "the store is not available, try again"),
            1,
        ),
        StoreError::Invalid { message } => Status::failure(Reason::RequestEntityTooLarge, message.clone()),
        StoreError::NoSpace => {
            Status { code: 507, ..Status::failure(Reason::InternalError, error.to_string()) }
        }
        StoreError::Poisoned { .. }
        | StoreError::Undecryptable { .. }
        | StoreError::KeyNotFound
        | StoreError::LeaseNotFound
        | StoreError::LeaseExists => Status::internal(error.to_string()),
    }
}

/// A stored object that cannot be read or written.
pub fn from_storage(error: &StorageError) -> Status {
    Status::internal(error.to_string())
}

/// 410: a resourceVersion that has been compacted.
pub fn expired() -> Status {
    Status::expired("The resourceVersion for the provided list is too old.")
}

/// 410: a watch from a resourceVersion that has been compacted.
pub fn too_old(requested: u64, oldest: u64) -> Status {
    Status::expired(format!("too old resource version: {requested} ({oldest})"))
}

/// 410: a continue token whose revision has been compacted.
pub fn continue_expired() -> Status {
    Status::expired(
        "The provided continue parameter is too old to display a consistent list result. You can start a new list \
         without the continue parameter, or use the continue token in this response to retrieve the remainder of the \
         results. Continuing with the provided token results in an inconsistent list - objects that were created, \
         modified, or deleted between the time the first chunk was returned and now may show up in the list.",
    )
}

/// 504: a resourceVersion that the server has not reached.
pub fn too_large_revision(requested: u64, current: u64) -> Status {
    let mut status = Status::failure(
        Reason::Timeout,
        format!("Timeout: Too large resource version: {requested}, current: {current}"),
    );
    status.details = Some(Box::new(Details {
        causes: vec![Cause {
            reason: "ResourceVersionTooLarge".to_owned(),
            message: "Too large resource version".to_owned(),
            field: String::new(),
        }],
        retry_after_seconds: 1,
        ..Details::default()
    }));
    status
}

/// 429
pub fn too_many_requests() -> Status {
    with_retry(Status::failure(Reason::TooManyRequests, "Too many requests, please try again later."), 1)
}

/// 404 for an unknown path.
pub fn no_such_path() -> Status {
    let mut status = Status::failure(Reason::NotFound, "the server could not find the requested resource");
    status.details = Some(Box::default());
    status
}

/// 405 for a method that a resource does not offer.
pub fn method_not_allowed() -> Status {
    let mut status = Status::failure(
        Reason::MethodNotAllowed,
        "the server does not allow this method on the requested resource",
    );
    status.details = Some(Box::default());
    status
}

/// 406 for a Table of a resource that has no table form.
pub fn no_table(gvr: &Gvr) -> Status {
    let dot = if gvr.group.is_empty() { "" } else { "." };
    let message = format!(
        "the resource {}{dot}{} does not support being converted to a Table",
        gvr.resource, gvr.group
    );
    Status::failure(Reason::NotAcceptable, message)
}

/// 405 for a new object of a type whose definition is being deleted.
pub fn definition_terminating(gvr: &Gvr) -> Status {
    let message = "create not allowed while custom resource definition is terminating";
    let mut status = Status::failure(Reason::MethodNotAllowed, message);
    status.details = Some(Box::new(Details {
        group: gvr.group.to_string(),
        kind: gvr.resource.to_string(),
        ..Details::default()
    }));
    status
}

/// 401
pub fn unauthorized() -> Status {
    Status::failure(Reason::Unauthorized, "Unauthorized")
}

/// 504 for a request that took too long.
pub fn timeout() -> Status {
    Status::failure(Reason::Timeout, "Timeout: request did not complete within the allotted timeout")
}

fn with_retry(mut status: Status, seconds: i32) -> Status {
    status.details = Some(Box::new(Details { retry_after_seconds: seconds, ..Details::default() }));
    status
}

/// The successful `Status` that a DELETE returns.
pub fn success(details: Option<Details>) -> Status {
    Status { status: "Success".to_owned(), details: details.map(Box::new), code: 200, ..Status::default() }
}
