//! The flags for the labels and taints of a Node.

use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::names::{label_value, qualified_name};
use orlop_apimachinery::node_labels;
use orlop_types::core::v1::Taint;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct RegistrationArgs {
    /// Comma-separated labels that the node sets at every start
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    pub(crate) node_label: Vec<(String, String)>,
    /// Comma-separated taints that a master sets at every start, and a worker when it registers
    #[arg(long, value_name = "KEY[=VALUE]:EFFECT", value_delimiter = ',', value_parser = taint)]
    pub(crate) node_taint: Vec<Taint>,
}

fn validate(key: &str, value: &str) -> Result<()> {
    if let Some(problem) = qualified_name(key).first() {
        bail!("invalid key: {problem}");
    }
    if let Some(problem) = label_value(value).first() {
        bail!("invalid value: {problem}");
    }
    Ok(())
}

fn label(text: &str) -> Result<(String, String)> {
    let (key, value) = text.split_once('=').context("expected KEY=VALUE")?;
    validate(key, value)?;
    ensure!(
        !node_labels::is_restricted(key),
        "a node may not set this label on itself; use `kubectl label node`"
    );
    ensure!(!orlop_node::is_own_label(key), "the node sets this label from its own state");
    Ok((key.to_owned(), value.to_owned()))
}

fn taint(text: &str) -> Result<Taint> {
    let (pair, effect) =
        text.rsplit_once(':').context("expected KEY[=VALUE]:EFFECT, such as gpu=true:NoSchedule")?;
    ensure!(
        matches!(effect, "NoSchedule" | "PreferNoSchedule" | "NoExecute"),
        "the effect must be NoSchedule, PreferNoSchedule or NoExecute"
    );
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    validate(key, value)?;
    let value = (!value.is_empty()).then(|| value.to_owned());
    Ok(Taint { key: key.to_owned(), value, effect: effect.to_owned(), time_added: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_the_api_server_would_reject_are_rejected() {
        assert_eq!(label("topology.kubernetes.io/zone=a").unwrap().1, "a");
        assert_eq!(label("example.com/edge=").unwrap().1, "");
        for (text, problem) in [
            ("edge", "KEY=VALUE"),
            ("a b=c", "invalid key"),
            ("a=b c", "invalid value"),
            ("node-role.kubernetes.io/worker=", "kubectl label"),
            ("kubernetes.io/arch=z80", "its own state"),
        ] {
            assert!(label(text).unwrap_err().to_string().contains(problem), "{text}");
        }
    }

    #[test]
    fn taints_have_kubectls_syntax() {
        let full = taint("gpu=true:NoExecute").unwrap();
        assert_eq!((&*full.key, full.value.as_deref(), &*full.effect), ("gpu", Some("true"), "NoExecute"));
        assert_eq!(taint("gpu:NoSchedule").unwrap().value, None);
        for text in ["gpu", "gpu=true", "gpu:Never", ":NoSchedule", "gpu=a=b:NoSchedule"] {
            assert!(taint(text).is_err(), "{text}");
        }
    }
}
