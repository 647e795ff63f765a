//! Finds the PolicyExceptions that are about to expire, or that name no Plugin.

use crate::{Report, read};
use jiff::{SignedDuration, Timestamp};
use orlop_client::{DynamicApi, HttpsClient};
use orlop_plugin_api::{Plugin, PolicyException};
use orlop_types::prelude::*;
use orlop_types::resources::POLICY_EXCEPTIONS;

const NOTICE: SignedDuration = SignedDuration::from_hours(7 * 24);

pub(crate) async fn examine(client: &HttpsClient, installed: &[Plugin], report: &mut Report) {
    let listed = DynamicApi::dynamic(client, &POLICY_EXCEPTIONS, "").list().await;
    // Masters of release 0.4.0 do not serve them.
    if listed.as_ref().is_err_and(|error| error.is_not_found()) {
        return;
    }

    let installed = Vec::from_iter(installed.iter().map(|plugin| plugin.name()));
    for object in read::note(&POLICY_EXCEPTIONS, listed, report).unwrap_or_default() {
        if let Some(exception) = read::readable(PolicyException::decode(&object), report) {
            check(&exception, &installed, Timestamp::now(), report);
        }
    }
}

fn check(exception: &PolicyException, installed: &[&str], now: Timestamp, report: &mut Report) {
    let PolicyException { spec, .. } = exception;
    let subject = format!("policyexception {}", exception.name());

    let expires = spec.expires.0;
    if now.duration_until(expires) <= NOTICE {
        let verb = if expires <= now { "expired" } else { "expires" };
        report.warning(
            "exception-expires",
            &subject,
            &format!(
                "the exception from {} {verb} at {expires:.0} ({})",
                spec.policies.join(", "),
                spec.reason
            ),
            "correct the excepted objects and delete the exception, or extend its spec.expires",
        );
    }

    // A list of Plugins that could not be read is empty.
    let unknown =
        Vec::from_iter(spec.policies.iter().map(String::as_str).filter(|it| !installed.contains(it)));
    if !unknown.is_empty() && !installed.is_empty() {
        report.warning(
            "exception-unknown-policy",
            &subject,
            &format!("no Plugin is named {}", unknown.join(" or ")),
            "correct spec.policies, or delete the exception; `kubectl get plugins` lists the names",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn exceptions_that_expire_within_a_week_or_name_no_plugin_are_reported() {
        let now = "2027-01-10T00:00:00Z".parse().unwrap();
        for (policy, expires, expected) in [
            ("door", "2027-01-17T00:00:01Z", &[][..]),
            ("door", "2027-01-17T00:00:00Z", &["exception-expires"]),
            ("door", "2027-01-01T00:00:00Z", &["exception-expires"]),
            ("dor", "2028-01-01T00:00:00Z", &["exception-unknown-policy"]),
        ] {
            let spec =
                json!({"policies": [policy], "namespaces": ["a"], "reason": "old", "expires": expires});
            let exception = read::decoded(json!({"metadata": {"name": "legacy"}, "spec": spec}));

            let mut report = Report::default();
            check(&exception, &["door"], now, &mut report);
            assert_eq!(report.findings.len(), expected.len(), "{policy} {expires}");
            assert!(expected.iter().all(|code| report.has(code)));
        }
    }
}
