//! How commands choose between a master on this host and the cluster in `KUBECONFIG`.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, binary, capture, succeed};
use std::fs;
use std::process::Command;

#[test]
fn a_command_reaches_the_cluster_that_the_user_names_or_none() -> Result<()> {
    let master = Cluster::dev(&[])?;
    let other = Cluster::dev(&[])?;
    let home = master.dir();
    fs::write(home.join("config.yaml"), "data-dir: data")?;
    fs::copy(other.kubeconfig(), home.join("other"))?;
    fs::copy(master.kubeconfig(), home.join("same"))?;
    let context = other.kubectl(&["config", "current-context"])?;

    let program = binary()?.canonicalize()?;
    let orlop = |line: &str| {
        let mut command = Command::new(&program);
        command.args(line.split_whitespace()).current_dir(home).env_clear().env("HOME", home);
        command.env("ORLOP_CONFIG", "config.yaml").env("KUBECONFIG", "other");
        command
    };
    let count_tokens = |flag: &str| -> Result<Option<usize>> {
        let listed = succeed(&mut orlop(&format!("token list -o json {flag}")))?;
        Ok(serde_json::from_str::<serde_json::Value>(&listed)?["items"].as_array().map(Vec::len))
    };

    ensure!(succeed(&mut orlop("dashboard --no-browser"))?.starts_with(&other.server_url()));
    let by_default = succeed(orlop("dashboard --no-browser").env_remove("KUBECONFIG"))?;
    ensure!(by_default.starts_with(&master.server_url()));

    for (line, message) in [
        ("token create", "this host is a master of another one"),
        ("queue cancel train", "this host is a master of another one"),
        ("token create --data-dir typo", "typo does not exist"),
        ("token create --context typo", "there is no context"),
        ("plugin list --context typo", "there is no context"),
    ] {
        let output = capture(&mut orlop(line))?;
        ensure!(!output.success && output.stderr.contains(message), "{line}: {}", output.stderr);
    }

    fs::create_dir(home.join("empty"))?;
    for (variable, value) in
        [("ORLOP_DATA_DIR", "empty"), ("KUBECONFIG", ":"), ("KUBECONFIG", "empty/admin.kubeconfig:same")]
    {
        ensure!(!capture(orlop("token create").env(variable, value))?.success, "{variable}={value}");
    }

    fs::write(home.join("typo.yaml"), "data-dir: /nonexistent")?;
    let mut configured = orlop("token create");
    configured.env("ORLOP_CONFIG", "typo.yaml").env_remove("KUBECONFIG").env_remove("ORLOP_DATA_DIR");
    ensure!(capture(&mut configured)?.stderr.contains("/nonexistent does not exist"));

    succeed(&mut orlop(&format!("token create --context {context}")))?;
    succeed(&mut orlop("token create --data-dir data"))?;
    succeed(orlop("token create").env("KUBECONFIG", "same"))?;
    assert_eq!(count_tokens("")?, Some(1));
    assert_eq!(count_tokens("--data-dir data")?, Some(2));
    Ok(())
}

pub(crate) fn merges_keep_other_clusters_and_each_other(cluster: &Cluster) -> Result<()> {
    let file = cluster.dir().join("merged");
    fs::write(&file, "users: [{name: dev, user: {token: the-only-copy}}]")?;
    let program = binary()?.canonicalize()?;
    let merge = |flags: &str| {
        let mut command = cluster.command(&program);
        command.arg("kubeconfig").args(flags.split(' ')).current_dir(cluster.dir());
        // The command recognizes a development cluster by the directory of its kubeconfig.
        command.env("KUBECONFIG", cluster.dir().join("data/admin.kubeconfig"));
        command
    };

    let refused = capture(&mut merge("-o merged --name dev"))?;
    ensure!(!refused.success && refused.stderr.contains("--overwrite"), "{}", refused.stderr);

    let start = |number| merge(&format!("-o merged --name parallel-{number}")).spawn();
    for mut child in (0..6).map(start).collect::<Result<Vec<_>, _>>()? {
        ensure!(child.wait()?.success());
    }
    let merged = fs::read_to_string(&file)?;
    ensure!(merged.contains("the-only-copy") && merged.matches("cluster: parallel-").count() == 6);

    ensure!(succeed(&mut merge("-o yaml"))?.contains("kind: Config") && !cluster.dir().join("yaml").exists());
    Ok(())
}
