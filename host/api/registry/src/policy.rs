//! `policy/v1`

pub(crate) mod poddisruptionbudgets;

use crate::row::{Resource, Subresource};

pub(crate) fn rows() -> Vec<Resource> {
    let strategy = poddisruptionbudgets::Budgets;
    vec![
        Resource::new("policy", "poddisruptionbudgets", "PodDisruptionBudget", strategy)
            .short(&["pdb"])
            .with([Subresource::status()]),
    ]
}
