//! [`Shared`]: a value that all threads use, and of which the compiler is told so once.
//!
//! Whether an async function may move between threads, the compiler finds out by looking at all that it holds, down to the
//! last field, and begins anew for each function. From the state of a server every type can be reached: that search was
//! half of the time of compiling the API server.

use std::fmt;
use std::ops::Deref;

/// A value that is [`Send`] and [`Sync`], which was seen when it was put in here.
pub struct Shared<T: 'static>(T);

impl<T: Send + Sync> Shared<T> {
    /// Asks the compiler, this once, whether the value may be shared.
    pub const fn new(value: T) -> Self {
        Self(value)
    }
}

#[expect(unsafe_code, reason = "the compiler was asked in `new`")]
// SAFETY: there is no way to a `Shared<T>` but `new`, which takes only a `T` that is `Send`. No lifetime in `T` can have been
// another one there, for all of them are 'static.
unsafe impl<T> Send for Shared<T> {}

#[expect(unsafe_code, reason = "the compiler was asked in `new`")]
// SAFETY: as above, for `Sync`.
unsafe impl<T> Sync for Shared<T> {}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_goes_to_other_threads() {
        let value = std::sync::Arc::new(Shared::new(vec![1, 2]));
        let there = value.clone();
        assert_eq!(std::thread::spawn(move || there.iter().sum::<i32>()).join().unwrap(), 3);
        assert_eq!(format!("{value:?}"), "[1, 2]");
    }
}
