//! Formats several errors like upstream's `Aggregate`.

/// Returns the message of a single error, or all messages in brackets.
pub(crate) fn format(errors: impl IntoIterator<Item = impl ToString>) -> String {
    let messages: Vec<String> = errors.into_iter().map(|error| error.to_string()).collect();
    match messages.as_slice() {
        [one] => one.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}
