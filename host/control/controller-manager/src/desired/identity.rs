//! Finds out which object each returned child stands for.

use super::children::{Desired, refused};
use super::kinds::Subject;
use super::writer::ObjectId;
use crate::controller::Controller;
use crate::header::{Field, Metadata};
use crate::plan::{Failure, PlanError, check_metadata};
use orlop_apimachinery::{Gvr, Reason};
use serde_json::Value;
use std::collections::HashMap;

/// What is known about a returned child.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Identity {
    Object(ObjectId),
    Kind(Gvr),
    Unknown,
}

/// A returned child that was not applied.
pub(crate) struct Rejected {
    pub(crate) identity: Identity,
    pub(crate) failure: Failure,
}

/// Returns the children that can be applied, in their order, and the others.
pub(super) fn identify(
    controller: &Controller,
    subject: &Subject,
    bodies: Vec<Value>,
) -> (Vec<Desired>, Vec<Rejected>) {
    let mut desired = Vec::new();
    let mut rejected = Vec::new();
    for (position, body) in bodies.into_iter().enumerate() {
        match resolve(controller, subject, position, &body) {
            Ok(id) => desired.push(Desired { id, body }),
            Err(rejection) => rejected.push(*rejection),
        }
    }

    // No version of a repeated child is applied, because their order has no meaning.
    let mut counts = HashMap::<ObjectId, usize>::new();
    for child in &desired {
        *counts.entry(child.id.clone()).or_default() += 1;
    }
    desired.retain(|child| counts.get(&child.id) == Some(&1));

    let mut repeated: Vec<_> = counts.into_iter().filter(|(_, count)| *count > 1).map(|(id, _)| id).collect();
    repeated.sort();
    rejected.extend(repeated.into_iter().map(|id| Rejected {
        failure: refused(&id, Reason::Forbidden, "is listed twice"),
        identity: Identity::Object(id),
    }));
    (desired, rejected)
}

fn resolve(
    controller: &Controller,
    subject: &Subject,
    position: usize,
    body: &Value,
) -> Result<ObjectId, Box<Rejected>> {
    let reject = |identity, failure| Err(Box::new(Rejected { identity, failure }));
    let invalid = |resource: &str, error: PlanError| Failure {
        op: "apply",
        resource: resource.to_owned(),
        reason: Reason::Forbidden.as_str().to_owned(),
        message: error.to_string(),
    };
    let Some(owned) = controller.declaration().owned(body) else {
        return reject(Identity::Unknown, invalid("children", PlanError::not_owned(position, body)));
    };
    let gvr = owned.gvr();
    let checked = check_metadata(position, body).map_err(|error| invalid(&gvr.resource, error));

    let served = controller.caches.served();
    let is_namespaced = served.is_namespaced(&gvr);
    let metadata = Metadata::of(body);
    let namespace = match metadata.namespace {
        _ if !is_namespaced => "",
        Field::Absent | Field::Valid("") => subject.object.namespace(),
        Field::Valid(namespace) => namespace,
        Field::Invalid => "",
    };
    let lacks_namespace = is_namespaced && namespace.is_empty();
    let name = metadata.name.text();
    let id = ObjectId { gvr: gvr.clone(), namespace: namespace.to_owned(), name: name.to_owned() };

    match checked {
        Err(failure) if lacks_namespace || name.is_empty() => reject(Identity::Kind(gvr), failure),
        _ if !served.serves(&gvr) => {
            reject(Identity::Kind(gvr), refused(&id, Reason::NotFound, "has a kind that is not served"))
        }
        Err(failure) => reject(Identity::Object(id), failure),
        Ok(()) if lacks_namespace => {
            let problem = "needs `metadata.namespace`, because its primary has none";
            reject(Identity::Kind(gvr), refused(&id, Reason::Forbidden, problem))
        }
        Ok(()) => Ok(id),
    }
}
