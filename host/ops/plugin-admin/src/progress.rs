//! How an operation reports its steps and its result.

/// The result of an operation that ran to completion.
pub enum Verdict {
    Success,
    /// The result is negative, and the reason has been reported.
    Failure,
}

/// Receives the messages of an operation as they occur.
pub trait Progress: Sync {
    /// Something was done, or has reached its state.
    fn result(&self, message: &str);

    /// The cluster is taking a while to load a plugin. Only a user who is watching needs this.
    fn loading(&self, message: &str);

    fn note(&self, message: &str);

    fn warning(&self, message: &str);

    /// The reason for a [`Verdict::Failure`].
    fn error(&self, message: &str);

    /// Makes text that a plugin or another user controls safe to include in a message or an error.
    fn printable(&self, text: &str) -> String;
}

/// Discards all messages.
#[cfg(test)]
pub(crate) struct Silent;

#[cfg(test)]
impl Progress for Silent {
    fn result(&self, _: &str) {}

    fn loading(&self, _: &str) {}

    fn note(&self, _: &str) {}

    fn warning(&self, _: &str) {}

    fn error(&self, _: &str) {}

    fn printable(&self, text: &str) -> String {
        text.to_owned()
    }
}
