//! The error of a handler.

use orlop_sdk::apimachinery::ErrorChain;
use std::fmt;
use std::panic::Location;

/// The result of a handler, a read or a request.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Why a handler did not finish. `?` converts any other error, and adds its file and line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    message: String,
    rejection: Option<Box<Rejection>>,
}

/// Why the API server has rejected a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The HTTP status. It is 0 if no response arrived, and the write may then have been stored.
    pub code: u16,
    /// Such as `AlreadyExists`, `Conflict`, `Forbidden` or `Invalid`.
    pub reason: String,
    /// The API server's message.
    pub message: String,
}

impl Error {
    /// Creates an expected failure, whose message is reported as it is.
    pub fn new(message: impl Into<String>) -> Self {
        let message = message.into();
        // The host treats an empty message as success.
        Self {
            message: if message.is_empty() { "unknown error".to_owned() } else { message },
            rejection: None,
        }
    }

    pub(crate) fn rejected(rejection: Rejection) -> Self {
        Self { message: rejection.message.clone(), rejection: Some(Box::new(rejection)) }
    }

    /// Returns the details if this is the error of a write.
    pub fn rejection(&self) -> Option<&Rejection> {
        self.rejection.as_deref()
    }

    #[track_caller]
    pub(crate) fn located(message: impl fmt::Display) -> Self {
        let caller = Location::caller();
        Self::new(format!("{message} at {}:{}", caller.file(), caller.line()))
    }
}

impl<E: std::error::Error + 'static> From<E> for Error {
    #[track_caller]
    fn from(error: E) -> Self {
        Self::located(ErrorChain(&error))
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.message
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Returns from a handler with a formatted [`Error`].
#[macro_export]
macro_rules! bail {
    ($($format:tt)+) => {
        return Err($crate::Error::new(format!($($format)+)))
    };
}
