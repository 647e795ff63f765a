//! Turns an error into a message.

use crate::Progress;
use anyhow::Result;
use orlop_client::ApiError;

/// Formats an error and its causes without repetition. For an API error, uses the server's message.
pub fn format_error(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let message = match cause.downcast_ref::<ApiError>() {
            Some(error) => describe(error),
            _ => cause.to_string(),
        };
        if text.contains(&message) {
            continue;
        }
        if !text.is_empty() {
            text.push_str(": ");
        }
        text.push_str(&message);
        if cause.is::<ApiError>() {
            break;
        }
    }
    text
}

/// Describes a failed request and what to do about it.
fn describe(error: &ApiError) -> String {
    match error {
        ApiError::Status(status) if status.code == 401 => {
            "the cluster rejected the kubeconfig's credentials; renew them with `orlop kubeconfig` on a master".to_owned()
        }
        ApiError::Status(status) => status.message.clone(),
        ApiError::Transport { message } => format!(
            "the cluster cannot be reached: {message}; check that it is running and that the kubeconfig has the right address"
        ),
        ApiError::Decode(_) => error.to_string(),
    }
}

pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ApiError::Status(status)) if status.code == 403)
}

/// Continues without a part of the output that the user may not read.
pub fn skip_if_forbidden<T>(progress: &dyn Progress, result: Result<T>) -> Result<()> {
    match result {
        Err(error) if is_forbidden(&error) => progress.note(&format!("{error}: forbidden")),
        result => drop(result?),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn causes_are_not_repeated() {
        let status = serde_json::from_value(serde_json::json!({
            "status": "Failure", "code": 422, "reason": "Invalid", "message": "metadata.name: Invalid value",
        }));
        let refused: Result<()> = Err(ApiError::Status(status.unwrap())).context("it cannot be written");
        assert_eq!(format_error(&refused.unwrap_err()), "it cannot be written: metadata.name: Invalid value");
        let missing = std::io::Error::other("not there");
        let twice = anyhow::Error::new(missing).context("cannot read a: not there").context("cannot load it");
        assert_eq!(format_error(&twice), "cannot load it: cannot read a: not there");
    }
}
