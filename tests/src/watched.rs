//! Waits with a watch: one watching kubectl costs less than polling with many.

use anyhow::Result;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Ends a watch whose server has gone silent.
const SILENCE: &str = "--request-timeout=30s";

/// Watches the output of `kubectl get ARGS` until a line of `path` equals `wanted` or the watch ends. Returns whether
/// it matched. If a watch cannot be used, it returns `false` at once.
pub(crate) fn until(kubectl: &mut Command, args: &[&str], path: &str, wanted: &str) -> Result<bool> {
    // A missing object counts as an empty value, but a watch prints no line for it.
    let Some(one) = one(args).filter(|_| !wanted.is_empty() && !wanted.contains('\n')) else {
        return Ok(false);
    };
    let mut child = kubectl
        .arg("get")
        .args(one)
        .args(["--watch", SILENCE, "-o", &format!("jsonpath={path}{{\"\\n\"}}")])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let found = child
        .stdout
        .take()
        .is_some_and(|out| BufReader::new(out).lines().map_while(Result::ok).any(|line| line == wanted));
    // It may have exited already.
    let _ = child.kill();
    child.wait()?;
    Ok(found)
}

/// Returns arguments that list the single object named by `args`, which may not exist yet.
fn one(args: &[&str]) -> Option<Vec<String>> {
    if let ["-n", namespace, rest @ ..] = args {
        let mut all = one(rest)?;
        all.push(format!("--namespace={namespace}"));
        return Some(all);
    }

    let (first, rest) = args.split_first()?;
    let (kind, name, rest) = match first.split_once('/') {
        Some((kind, name)) => (kind, name, rest),
        None => {
            let (name, rest) = rest.split_first()?;
            (*first, *name, rest)
        }
    };
    if kind.starts_with('-') || kind.contains(',') || name.starts_with('-') {
        return None;
    }
    let mut all = vec![kind.to_owned(), format!("--field-selector=metadata.name={name}")];
    all.extend(rest.iter().map(|&arg| arg.to_owned()));
    Some(all)
}
