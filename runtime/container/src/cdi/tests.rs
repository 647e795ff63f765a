use super::*;
use serde_json::json;

/// Injects devices from files in the directories `etc` and `run`.
fn inject(files: &[(&str, &str)], names: &[&str]) -> Result<Value, String> {
    let root = tempfile::tempdir().unwrap();
    let directories = ["etc", "run"].map(|name| root.path().join(name));
    directories.iter().for_each(|directory| fs::create_dir(directory).unwrap());
    files.iter().for_each(|(name, text)| fs::write(root.path().join(name), text).unwrap());
    let mut oci = json!({
        "process": {"user": {"uid": 7, "gid": 0}, "env": ["A=image"]},
        "mounts": [{"destination": "/opt/x/y"}, {"destination": "/opt/x"}],
    });
    let names: Vec<String> = names.iter().map(|name| format!("a.b/c={name}")).collect();
    Registry::load(&directories).inject(&names, &mut oci).map_err(|e| ErrorChain(&e).to_string())?;
    Ok(oci)
}

fn file(version: &str, edits: &str) -> String {
    format!("{{cdiVersion: {version}, kind: a.b/c, devices: [{{name: d, containerEdits: {{{edits}}}}}]}}")
}

#[test]
fn edits_reach_the_oci_specification() {
    let text = "cdiVersion: 0.7.0
kind: a.b/c
containerEdits:
  hooks: [{hookName: createContainer, path: /hook, args: [hook, x]}]
  mounts: [{hostPath: /lib, containerPath: /opt/x, options: [ro, rbind]}]
devices:
- {name: 0, containerEdits: {env: [A=0], deviceNodes: [{path: /dev/a, hostPath: /dev/zero, permissions: r}]}}
- {name: 1, containerEdits: {additionalGids: [0, 44], env: null, deviceNodes: [{path: /dev/b, type: b, major: 9, permissions: none}]}}
- {name: 2, containerEdits: {env: [UNUSED=1]}}";
    let wanted = json!({
        "process": {"user": {"uid": 7, "gid": 0, "additionalGids": [44]}, "env": ["A=0"]},
        "hooks": {"createContainer": [{"path": "/hook", "args": ["hook", "x"]}]},
        "mounts": [
            {"destination": "/opt/x", "source": "/lib", "type": "bind", "options": ["ro", "rbind"]},
            {"destination": "/opt/x/y"},
        ],
        "linux": {
            "devices": [
                {"path": "/dev/a", "type": "c", "major": 1, "minor": 5, "fileMode": 0o666, "uid": 7},
                {"path": "/dev/b", "type": "b", "major": 9, "minor": 0, "uid": 7},
            ],
            "resources": {"devices": [{"allow": true, "type": "c", "major": 1, "minor": 5, "access": "r"}]},
        },
    });
    assert_eq!(inject(&[("etc/a.yaml", text)], &["0", "1", "0"]), Ok(wanted));
}

#[test]
fn a_later_directory_wins_and_files_of_one_directory_conflict() {
    let (old, new) = (file("0.3.0", "env: [A=old]"), file("0.3.0", "env: [A=new]"));
    let files = [("etc/a.yaml", &*old), ("run/a.yaml", &new), ("run/a.tmp", &old), ("run/bad.json", "{")];
    assert_eq!(inject(&files, &["d"]).unwrap()["process"]["env"], json!(["A=new"]));
    let error = inject(&[("run/a.yaml", &old), ("run/b.yaml", &new)], &["d"]).unwrap_err();
    assert!(error.contains("defined in both"), "{error}");
}

#[test]
fn an_unusable_device_is_an_error_that_names_the_cause() {
    for (version, edits, wanted) in [
        ("2.0.0", "env: [A=1]", "a.yaml was skipped: invalid cdiVersion"),
        ("0.6.0", "additionalGids: [1]", "must be at least v0.7.0"),
        ("1.0.0", "", "expected containerEdits"),
        ("1.0.0", "env: [A]", "expected NAME=VALUE"),
        ("1.0.0", "envs: [A=1]", "envs"),
        ("1.0.0", "hooks: [{hookName: later, path: /x}]", "invalid hookName"),
        ("1.0.0", "deviceNodes: [{path: /dev/missing}]", "failed to stat CDI host device"),
        ("1.0.0", "deviceNodes: [{path: /dev/zero, type: b}]", "it has type c, not b"),
        ("1.1.0", "netDevices: [{hostInterfaceName: a, name: b}]", "does not support netDevices"),
    ] {
        let error = inject(&[("etc/a.yaml", &file(version, edits))], &["d"]).unwrap_err();
        assert!(error.contains(wanted), "{error}");
    }
}
