//! The error of a handler.

use orlop_sdk::apimachinery::ErrorChain;
use std::any::type_name;
use std::borrow::Cow;
use std::fmt;
use std::panic::Location;

/// The result of a handler, a read or a request.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Why a handler did not finish.
///
/// `?` converts a `String` or a `&str`, which is reported as it is. It also converts any other error, and adds its file and
/// line.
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

// Rust rejects `From<String>` beside an implementation for all errors. Both strings and errors convert into this box.
impl<E: Into<Box<dyn std::error::Error>>> From<E> for Error {
    #[track_caller]
    fn from(error: E) -> Self {
        let error = error.into();
        if is_string::<E>() { Self::new(error.to_string()) } else { Self::located(ErrorChain(&*error)) }
    }
}

/// Compares names, because a borrowed `&str` has no `TypeId`.
fn is_string<T>() -> bool {
    [type_name::<String>(), type_name::<&str>(), type_name::<Cow<'_, str>>()].contains(&type_name::<T>())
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

#[cfg(test)]
mod tests {
    use super::*;

    fn pass_on<E>(error: E) -> Result
    where
        Error: From<E>,
    {
        Err(error)?
    }

    #[test]
    fn a_string_is_reported_as_it_is() {
        let reason = "node(s) had no zone".to_owned();
        let expected = Err(Error::new(&reason));

        assert_eq!(pass_on(reason.as_str()), expected);
        assert_eq!(pass_on(Cow::from(&reason)), expected);
        assert_eq!(pass_on(reason), expected);
        assert_eq!(pass_on(""), Err(Error::new("unknown error")));
    }

    #[test]
    fn another_error_gets_its_location() {
        let boxed: Box<dyn std::error::Error> = "broken".into();
        for result in [pass_on(std::io::Error::other("broken")), pass_on(boxed)] {
            let message = result.unwrap_err().to_string();
            assert!(message.starts_with(&format!("broken at {}:", file!())), "{message}");
        }
    }

    #[test]
    fn a_plugin_can_convert_its_own_type() {
        struct Full;

        impl From<Full> for Error {
            fn from(_: Full) -> Self {
                Self::new("the pool is full")
            }
        }

        assert_eq!(pass_on(Full), Err(Error::new("the pool is full")));
    }
}
