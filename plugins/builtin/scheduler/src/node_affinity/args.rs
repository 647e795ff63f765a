//! `NodeAffinityArgs`

use orlop_sdk::scheduler::node_selector::Term;
use orlop_sdk::serde::Deserialize;
use orlop_sdk::serde_json::{Value, json};

#[derive(Debug, Default, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Args {
    pub(crate) added_affinity: Option<Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields, default)]
struct Affinity {
    required_during_scheduling_ignored_during_execution: Option<Selector>,
    preferred_during_scheduling_ignored_during_execution: Vec<Preferred>,
}

#[derive(Debug, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields)]
struct Selector {
    node_selector_terms: Vec<Requirements>,
}

#[derive(Debug, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields)]
struct Preferred {
    #[expect(dead_code, reason = "must be set to a number")]
    weight: i32,
    preference: Requirements,
}

#[derive(Debug, Default, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields, default)]
struct Requirements {
    match_expressions: Vec<Value>,
    match_fields: Vec<Value>,
}

impl Requirements {
    /// Reports the first invalid requirement. An empty term is valid and matches nothing.
    fn check(&self, path: &str) -> Result<(), String> {
        for (list, requirements) in
            [("matchExpressions", &self.match_expressions), ("matchFields", &self.match_fields)]
        {
            for (i, requirement) in requirements.iter().enumerate() {
                if Term::read(&json!({ list: [requirement] })).is_none() {
                    return Err(format!(
                        "{path}.{list}[{i}]: Invalid value: {requirement}: not a valid node selector requirement"
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Args {
    /// Reads and checks the arguments.
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        let args: Self = orlop_sdk::parse_config(json)?;
        let Some(added) = &args.added_affinity else { return Ok(args) };
        let affinity = Affinity::deserialize(added).map_err(|error| format!("addedAffinity: {error}"))?;
        if let Some(required) = &affinity.required_during_scheduling_ignored_during_execution {
            let path = "addedAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";
            for (i, term) in required.node_selector_terms.iter().enumerate() {
                term.check(&format!("{path}[{i}]"))?;
            }
        }
        let path = "addedAffinity.preferredDuringSchedulingIgnoredDuringExecution";
        for (i, term) in affinity.preferred_during_scheduling_ignored_during_execution.iter().enumerate() {
            term.preference.check(&format!("{path}[{i}].preference"))?;
        }
        Ok(args)
    }
}
