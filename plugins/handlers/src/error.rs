//! The error of a handler.

use orlop_sdk::apimachinery::ErrorChain;
use std::fmt;
use std::panic::Location;

/// The result of a handler, a read or a request.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Why a handler did not finish. `?` converts any other error, and adds its file and line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(String);

impl Error {
    /// Creates an expected failure, whose message is reported as it is.
    pub fn new(message: impl Into<String>) -> Self {
        let message = message.into();
        // The host treats an empty message as success.
        Self(if message.is_empty() { "unknown error".to_owned() } else { message })
    }

    #[track_caller]
    pub(crate) fn located(message: impl fmt::Display) -> Self {
        let caller = Location::caller();
        Self(format!("{message} at {}:{}", caller.file(), caller.line()))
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
        error.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns from a handler with a formatted [`Error`].
#[macro_export]
macro_rules! bail {
    ($($format:tt)+) => {
        return Err($crate::Error::new(format!($($format)+)))
    };
}
