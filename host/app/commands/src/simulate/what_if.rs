//! The flags that describe variants.

use crate::plugin;
use anyhow::{Context, Result, bail};
use orlop_simulator::{Failure, Input, NodeChange, PluginChange, Variant};
use std::path::{Path, PathBuf};

/// All flags but `--variants` and `--no-baseline` together describe one variant.
#[derive(clap::Args, Debug)]
pub(super) struct WhatIf {
    /// Enable a plugin in every profile, by its name or from a source file, directory or module, which replaces the plugin of the same name.
    /// A planner, such as BatchPlanner, puts the jobs in a batch queue; can be repeated
    #[arg(long = "plugin", value_name = "NAME|FILE")]
    plugins: Vec<String>,
    /// Score weight of a plugin; the name can be omitted with a single --plugin
    #[arg(long = "weight", value_name = "[NAME=]WEIGHT")]
    weights: Vec<String>,
    /// Arguments of a plugin, as a JSON object or a JSON or YAML file; the name can be omitted with a single --plugin
    #[arg(long = "config", value_name = "[NAME=]JSON|FILE")]
    configs: Vec<String>,
    /// Disable a plugin in every profile. Without the planner, queued jobs are scheduled like other pods
    #[arg(long, value_name = "NAME")]
    disable: Vec<String>,
    /// Add copies of the named node, or of the nodes that a label selector matches [default: of the most common size]
    #[arg(long, value_name = "COUNT[:NODE|SELECTOR]", value_parser = node_change)]
    add_nodes: Vec<NodeChange>,
    /// Remove nodes, which are selected in the same way
    #[arg(long, value_name = "COUNT[:NODE|SELECTOR]", value_parser = node_change)]
    remove_nodes: Vec<NodeChange>,
    /// Lose a node at a time after the start, and get it back after a duration, such as gpu-1@2d+6h [default: lost from
    /// the start, for ever]
    #[arg(long, value_name = "NODE[@TIME[+DURATION]]", value_parser = failure)]
    fail_node: Vec<Failure>,
    /// Lose all nodes of a zone, in the same way
    #[arg(long, value_name = "ZONE[@TIME[+DURATION]]", value_parser = failure)]
    fail_zone: Vec<Failure>,
    /// YAML file with a list `variants`, to compare several at once
    #[arg(long, value_name = "FILE")]
    variants: Option<PathBuf>,
    /// Simulate only the variants
    #[arg(long)]
    pub(super) no_baseline: bool,
}

impl WhatIf {
    pub(super) fn variants(&self) -> Result<Vec<Variant>> {
        let mut variants =
            self.variants.as_deref().map(Input::read_variants).transpose()?.unwrap_or_default();
        let in_zone =
            |failure: &Failure| Failure { node: None, zone: failure.node.clone(), ..failure.clone() };
        let mut variant = Variant {
            plugins: self
                .plugins
                .iter()
                .map(|name| PluginChange { name: name.clone(), ..PluginChange::default() })
                .collect(),
            disable: self.disable.clone(),
            add_nodes: self.add_nodes.clone(),
            remove_nodes: self.remove_nodes.clone(),
            failures: self.fail_node.iter().cloned().chain(self.fail_zone.iter().map(in_zone)).collect(),
            ..Variant::default()
        };
        for text in &self.weights {
            let (plugin, weight) = self.target(&mut variant.plugins, "--weight", text)?;
            plugin.weight =
                Some(weight.parse().with_context(|| format!("--weight {text}: expected a whole number"))?);
        }
        for text in &self.configs {
            let (plugin, config) = self.target(&mut variant.plugins, "--config", text)?;
            plugin.config = Some(plugin::parse_config(config)?);
        }
        if variant != Variant::default() {
            let stem = match &variant.plugins[..] {
                [only] => Path::new(&only.name).file_stem().and_then(|stem| stem.to_str()),
                _ => None,
            };
            variant.name =
                stem.filter(|stem| stem.len() <= 40 && *stem != "baseline").unwrap_or("what-if").to_owned();
            variants.push(variant);
        }
        Ok(variants)
    }

    /// Splits `[NAME=]VALUE`, and returns the change of that plugin. A plugin that no `--plugin` names gets a new one.
    fn target<'a, 't>(
        &self,
        changes: &'a mut Vec<PluginChange>,
        flag: &str,
        text: &'t str,
    ) -> Result<(&'a mut PluginChange, &'t str)> {
        let named = text.split_once('=').filter(|(name, _)| !name.contains('{'));
        let (name, value) = match (named, &self.plugins[..]) {
            (Some(named), _) => named,
            (None, [only]) => (only.as_str(), text),
            (None, _) => bail!("{flag} {text}: write NAME={text} to say which plugin it is for"),
        };
        if !changes.iter().any(|change| change.name == name) {
            changes.push(PluginChange { name: name.to_owned(), ..PluginChange::default() });
        }
        let change = changes.iter_mut().find(|change| change.name == name);
        Ok((change.context("the plugin was just added")?, value))
    }
}

fn node_change(text: &str) -> Result<NodeChange> {
    let (count, like) =
        text.split_once(':').map_or((text, None), |(count, like)| (count, Some(like.to_owned())));
    Ok(NodeChange {
        count: count.parse().ok().context("expected a number of nodes, such as 2 or 2:gpu-1")?,
        like,
    })
}

fn failure(text: &str) -> Result<Failure> {
    let (node, time) = text.split_once('@').unwrap_or((text, "0"));
    let (at, duration) = time.split_once('+').map_or((time, None), |(at, duration)| (at, Some(duration)));
    Ok(Failure {
        node: Some(node.to_owned()),
        zone: None,
        at: at.parse()?,
        duration: duration.map(str::parse).transpose()?,
    })
}
