//! The specification files of the Container Device Interface.

use anyhow::Result;
use orlop_container::cdi::Spec;

const SPEC: &str = r#"{"cdiVersion": "1.1.0", "kind": "example.com/gpu", "annotations": {"a": "b"},
"containerEdits": {"hooks": [{"hookName": "createContainer", "path": "/hook", "env": ["A=1"], "timeout": 1}],
"mounts": [{"hostPath": "/a", "containerPath": "/b", "options": ["bind"]}], "intelRdt": {"closID": "c"}},
"devices": [{"name": "0", "containerEdits": {"env": ["B=2"], "additionalGids": [44],
"deviceNodes": [{"path": "/dev/a", "type": "c", "major": 1, "minor": 5, "permissions": "rw"}]}}]}"#;

/// A specification with each kind of edit.
///
/// # Errors
/// If it is invalid.
pub fn seeds() -> Result<Vec<Vec<u8>>> {
    Spec::parse(SPEC.as_bytes())?;
    Ok(vec![SPEC.into()])
}

/// Any input is accepted or rejected with a message.
///
/// # Errors
/// If an error has no text.
pub fn run(input: &[u8]) -> Result<()> {
    if let Err(error) = Spec::parse(input) {
        anyhow::ensure!(!error.to_string().is_empty(), "an error without a message");
    }
    Ok(())
}
