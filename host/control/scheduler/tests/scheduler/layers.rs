//! The crate's top-level modules use only lower layers, so they form no cycle.

use std::fs;
use std::path::Path;

/// From the bottom up. The modules of one layer do not use each other.
const LAYERS: &[&[&str]] = &[
    &["amounts"],
    &["pod_view"],
    &["columns", "metrics", "resources", "surroundings"],
    &["framework", "projection"],
    &["isolation"],
    &["objects"],
    &["table"],
    &["class", "pod"],
    &["action", "queue"],
    &["config", "devices", "disruption"],
    &["error", "profile_spec"],
    &["decisions"],
    &["profile"],
    &["placement", "plan", "reuse"],
    &["fixtures", "sources"],
    &["batch", "cycle", "preemption", "rebalancing"],
    &["engine"],
    &["runner", "standalone"],
    &["lib"],
];

fn layer(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

fn check(module: &str, path: &Path) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            check(module, &entry.unwrap().path());
        }
        return;
    }

    let own = layer(module).unwrap_or_else(|| panic!("add `{module}` to LAYERS"));
    let source = fs::read_to_string(path).unwrap();
    for line in source.lines().filter(|line| !line.trim_start().starts_with("//")) {
        for rest in line.split("crate::").skip(1) {
            let used = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
            let is_allowed = used == module || layer(used).is_some_and(|layer| layer < own);
            assert!(is_allowed, "{} must name one module of a lower layer: {line}", path.display());
        }
    }
}

#[test]
fn modules_use_only_lower_layers() {
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).unwrap() {
        let path = entry.unwrap().path();
        check(path.file_stem().unwrap().to_str().unwrap(), &path);
    }
}
