//! Fails a handler that has used something that it does not have, even if the accessor cannot return an error.

use crate::{Error, Result};
use std::cell::RefCell;
use std::fmt::Display;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Misuse {
    /// The host sends the pending pod's name only on request.
    NeedsName,
    Failure(Error),
}

thread_local! {
    /// Later ones may only be consequences.
    static FIRST: RefCell<Option<Misuse>> = const { RefCell::new(None) };
}

pub(crate) fn record(misuse: Misuse) {
    FIRST.with_borrow_mut(|first| _ = first.get_or_insert(misuse));
}

/// Fails the running handler, whatever it does with the returned error.
#[track_caller]
pub(crate) fn fail(message: impl Display) -> Error {
    let error = Error::located(message);
    record(Misuse::Failure(error.clone()));
    error
}

/// Guards an effect, which could be based on a missing value.
pub(crate) fn check() -> Result {
    FIRST.with_borrow(|first| first.clone().map_or(Ok(()), |misuse| Err(misuse.into_error())))
}

/// Called after each handler.
pub(crate) fn take() -> Option<Misuse> {
    FIRST.take()
}

impl Misuse {
    pub(crate) fn into_error(self) -> Error {
        match self {
            Self::NeedsName => Error::new("`metadata.name` is not declared: add it to `pod_fields`"),
            Self::Failure(error) => error,
        }
    }
}
