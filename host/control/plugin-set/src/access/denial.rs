//! Recognizes a request that authorization has denied.
//!
//! Kubernetes gives a denial by admission the same code, reason and details, so only the message tells them apart.

use orlop_apimachinery::Reason;
use orlop_client::ApiError;

/// Whether authorization, as opposed to admission, has denied a request for a resource.
#[must_use]
pub fn is_authorization_denial(error: &ApiError) -> bool {
    error.is(Reason::Forbidden) && quotes_authorization_denial(&error.to_string())
}

/// Whether a text contains the API server's message for such a denial.
fn quotes_authorization_denial(text: &str) -> bool {
    text.split_once(" is forbidden: User \"").is_some_and(|(_, user)| user.contains("\" cannot "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Status;
    use serde_json::json;

    fn error(code: u16, reason: &str, message: &str) -> ApiError {
        let status = json!({ "status": "Failure", "code": code, "reason": reason, "message": message });
        serde_json::from_value::<Status>(status).unwrap().into()
    }

    /// Except for the last two, the messages are responses of kube-apiserver 1.34.3.
    #[test]
    fn only_a_denial_by_authorization_is_recognized() {
        let denials = [
            r#"pods is forbidden: User "jane" cannot list resource "pods" in API group "" in the namespace "default""#,
            r#"customresourcedefinitions.apiextensions.k8s.io "a.b.c" is forbidden: User "jane" cannot get resource "customresourcedefinitions" in API group "apiextensions.k8s.io" at the cluster scope"#,
        ];
        for message in denials {
            assert!(is_authorization_denial(&error(403, "Forbidden", message)), "{message}");
            assert!(!is_authorization_denial(&error(500, "InternalError", message)), "{message}");
        }

        let others = [
            r#"pods "b" is forbidden: failed quota: cpu: must specify requests.cpu for: b; requests.memory for: b"#,
            r#"pods "c" is forbidden: violates PodSecurity "baseline:latest": privileged (container "c" must not set securityContext.privileged=true)"#,
            r#"roles.rbac.authorization.k8s.io "x" is forbidden: user "jane" (groups=["system:authenticated"]) is attempting to grant RBAC permissions not currently held:"#,
            r#"pods "d" is forbidden: User namespaces are required"#,
            r#"pods "e" is forbidden: User "jane" has too many pods"#,
        ];
        for message in others {
            assert!(!is_authorization_denial(&error(403, "Forbidden", message)), "{message}");
        }
    }
}
