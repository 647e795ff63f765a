//! `NodeResourcesFitArgs`

use crate::node_resources_fit::shape::Shape;
use orlop_sdk::serde::Deserialize;

/// One resource and its weight.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(crate = "orlop_sdk::serde", deny_unknown_fields)]
pub(crate) struct ResourceSpec {
    pub(crate) name: String,
    #[serde(default = "one")]
    pub(crate) weight: i64,
}

const fn one() -> i64 {
    1
}

#[derive(Clone, Debug, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Strategy {
    r#type: String,
    pub(crate) resources: Vec<ResourceSpec>,
    requested_to_capacity_ratio: Option<Shape>,
}

impl Default for Strategy {
    fn default() -> Self {
        Self { r#type: "LeastAllocated".to_owned(), resources: Vec::new(), requested_to_capacity_ratio: None }
    }
}

/// The arguments.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Args {
    ignored_resources: Vec<String>,
    ignored_resource_groups: Vec<String>,
    pub(crate) scoring_strategy: Strategy,
}

impl Args {
    /// Reads and checks the arguments, and fills in defaults.
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        let mut args: Self = orlop_sdk::parse_config(json)?;
        let strategy = &mut args.scoring_strategy;
        let path = "scoringStrategy.requestedToCapacityRatio";
        match (strategy.r#type.as_str(), &strategy.requested_to_capacity_ratio) {
            ("LeastAllocated" | "MostAllocated", None) => {}
            ("RequestedToCapacityRatio", Some(shape)) => shape.check(path)?,
            ("RequestedToCapacityRatio", None) => {
                return Err(format!(
                    "{path}: Required value: must be specified when type is RequestedToCapacityRatio"
                ));
            }
            ("LeastAllocated" | "MostAllocated", Some(_)) => {
                return Err(format!(
                    "{path}: Forbidden: must be nil when type is not RequestedToCapacityRatio"
                ));
            }
            (other, _) => {
                return Err(format!(
                    "scoringStrategy.type: Unsupported value: {other:?}: supported values: \"LeastAllocated\", \
                     \"MostAllocated\", \"RequestedToCapacityRatio\""
                ));
            }
        }
        if strategy.resources.is_empty() {
            let spec = |name: &str| ResourceSpec { name: name.to_owned(), weight: 1 };
            strategy.resources = vec![spec("cpu"), spec("memory")];
        }
        for (i, resource) in strategy.resources.iter_mut().enumerate() {
            if resource.weight == 0 {
                resource.weight = 1;
            }
            if !(1..=100).contains(&resource.weight) {
                let name = &resource.name;
                return Err(format!("scoringStrategy.resources[{i}].weight: of {name:?} must be 1 to 100"));
            }
        }
        if let Some(group) = args.ignored_resource_groups.iter().find(|g| g.contains('/')) {
            return Err(format!("ignoredResourceGroups: resource group name can't contain '/': {group:?}"));
        }
        Ok(args)
    }

    /// Whether the most requested node is the best.
    pub(crate) fn prefers_most(&self) -> bool {
        self.scoring_strategy.r#type == "MostAllocated"
    }

    /// Returns the scoring function, if the strategy is RequestedToCapacityRatio.
    pub(crate) const fn shape(&self) -> Option<&Shape> {
        self.scoring_strategy.requested_to_capacity_ratio.as_ref()
    }

    /// Whether the strategy is the default: LeastAllocated with equal weights for CPU and memory.
    pub(crate) fn has_fast_path(&self) -> bool {
        let weight =
            |name: &str| self.scoring_strategy.resources.iter().find(|r| r.name == name).map(|r| r.weight);
        !self.prefers_most()
            && self.shape().is_none()
            && self.scoring_strategy.resources.len() == 2
            && weight("cpu").is_some()
            && weight("cpu") == weight("memory")
    }

    /// Whether the filter ignores a resource. Native Kubernetes resources are never ignored.
    pub(crate) fn ignores(&self, resource: &str) -> bool {
        let Some((group, _)) = resource.split_once('/') else { return false };
        if group.ends_with("kubernetes.io") {
            return false;
        }
        self.ignored_resources.iter().any(|r| r == resource)
            || self.ignored_resource_groups.iter().any(|g| g == group)
    }
}
