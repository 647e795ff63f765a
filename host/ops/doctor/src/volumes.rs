//! Reports local volumes that were replaced while pods used them.

use crate::{HERE, Report};
use orlop_apimachinery::json::pointer::text;
use serde::Deserialize;
use serde_json::Value;

const CODE: &str = "volume-replaced";
/// The annotation in which a node lists them.
const ANNOTATION: &str = "orlop.dev/replaced-volumes";

#[derive(Deserialize)]
struct Conflict {
    cause: String,
    remedy: String,
}

/// Adds what the nodes have reported.
pub(crate) fn check(nodes: &[Value], report: &mut Report) {
    for node in nodes {
        let Some(listed) = node["metadata"]["annotations"][ANNOTATION].as_str() else { continue };
        let subject = format!("node {}", text(node, "/metadata/name"));

        let conflicts = serde_json::from_str(listed).unwrap_or_else(|error| {
            let cause = format!("its annotation {ANNOTATION} is invalid: {error}");
            vec![Conflict { cause, remedy: "run `orlop doctor` there".to_owned() }]
        });
        for Conflict { cause, remedy } in conflicts {
            report.error(CODE, &subject, &cause, &remedy);
        }
    }
}

/// Adds a volume of this host, unless its Node has reported it.
pub fn add_local(cause: &str, remedy: &str, report: &mut Report) {
    if !report.findings.iter().any(|finding| finding.code == CODE && finding.cause == cause) {
        report.error(CODE, HERE, cause, remedy);
        report.findings.sort_by_key(|finding| finding.severity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_conflict_is_one_error_even_if_its_annotation_is_invalid() {
        let node = |listed: &str| json!({"metadata": {"name": "w", "annotations": {ANNOTATION: listed}}});
        let mut report = Report::default();

        check(&[node(r#"[{"cause": "c", "remedy": "r"}]"#), node("["), json!({})], &mut report);
        add_local("c", "r", &mut report);
        assert!(report.has_errors() && report.findings.len() == 2, "{report}");
    }
}
