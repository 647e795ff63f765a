//! Turns an error into a message.

use crate::api;

/// Formats an error and its causes without repetition. For an API error, uses the server's message.
pub fn format_error(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let message = match cause.downcast_ref::<kube::Error>() {
            Some(error) => api::describe_error(error),
            _ => cause.to_string(),
        };
        if text.contains(&message) {
            continue;
        }
        if !text.is_empty() {
            text.push_str(": ");
        }
        text.push_str(&message);
        if matches!(cause.downcast_ref(), Some(kube::Error::Api(_) | kube::Error::Service(_))) {
            break;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Context, Result};

    #[test]
    fn causes_are_not_repeated() {
        let status = serde_json::from_value(serde_json::json!({
            "status": "Failure", "code": 422, "reason": "Invalid", "message": "metadata.name: Invalid value",
        }));
        let refused: Result<()> = Err(kube::Error::Api(status.unwrap())).context("it cannot be written");
        assert_eq!(format_error(&refused.unwrap_err()), "it cannot be written: metadata.name: Invalid value");
        let missing = std::io::Error::other("not there");
        let twice = anyhow::Error::new(missing).context("cannot read a: not there").context("cannot load it");
        assert_eq!(format_error(&twice), "cannot load it: cannot read a: not there");
    }
}
