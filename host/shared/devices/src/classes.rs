//! DeviceClasses, and claims that are resolved against them.

use crate::MAX_RESULTS;
use crate::api::{Device, DeviceClaim, DeviceClass, DeviceRequest, ExactDeviceRequest, ResourceClaimSpec};
use crate::extended::IMPLICIT_PREFIX;
use crate::selectors::{Selector, SelectorError, Selectors};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a claim cannot be allocated on any node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DemandError {
    /// The spec cannot be decoded.
    #[error("the claim is invalid: {0}")]
    Invalid(String),
    /// A request names an unknown class.
    #[error("request {request}: device class {class} does not exist")]
    NoClass { request: String, class: String },
    /// A request names a class that cannot be decoded. The operator must correct it.
    #[error("device class {class} cannot be read: {error}")]
    UnreadableClass { class: String, error: String },
    /// A selector does not compile.
    #[error("{origin}: {error}")]
    Selector { origin: String, error: SelectorError },
    /// The claim needs more devices than an allocation can list.
    #[error("number of requested devices {0} exceeds the claim limit of {MAX_RESULTS}")]
    TooManyDevices(usize),
}

/// One way to satisfy a request.
pub(crate) struct Alternative {
    /// `request`, or `request/subrequest`.
    pub(crate) name: Arc<str>,
    pub(crate) request: ExactDeviceRequest,
    pub(crate) class: Arc<DeviceClass>,
    /// Those of the class and then its own, each with its place for error messages.
    pub(crate) selectors: Vec<(String, Arc<Selector>)>,
    /// The positions of the claim's constraints that apply to it.
    pub(crate) constraints: Vec<usize>,
}

impl Alternative {
    /// Whether the `requests` of a constraint or a configuration include it.
    pub(crate) fn is_among(&self, requests: &[String]) -> bool {
        let parent = self.name.split('/').next();
        requests.is_empty() || requests.iter().any(|name| **name == *self.name || Some(&**name) == parent)
    }
}

/// What a claim asks for, with its classes resolved and its selectors compiled.
pub struct Demand {
    pub(crate) claim: DeviceClaim,
    pub(crate) requests: Vec<Vec<Alternative>>,
}

impl Demand {
    /// Whether a request has a prioritized list.
    #[must_use]
    pub fn has_alternatives(&self) -> bool {
        self.requests.iter().any(|alternatives| alternatives.len() > 1)
    }
}

/// Returns the fewest devices that can satisfy a request.
pub(crate) fn min_count(alternatives: &[Alternative]) -> usize {
    alternatives.iter().map(|it| it.request.exact_count().unwrap_or(1)).min().unwrap_or(0)
}

/// All DeviceClasses.
#[derive(Default)]
pub struct Classes {
    all: BTreeMap<String, Arc<DeviceClass>>,
    selectors: Selectors,
}

impl Classes {
    /// Creates an empty set whose selectors are compiled by `selectors`.
    #[must_use]
    pub const fn new(selectors: Selectors) -> Self {
        Self { all: BTreeMap::new(), selectors }
    }

    /// Adds, replaces or removes a class. Returns whether that is a change.
    pub fn set(&mut self, name: &str, class: Option<DeviceClass>) -> bool {
        let is_changed = self.all.remove(name).as_deref() != class.as_ref();
        self.all.extend(class.map(|class| (name.to_owned(), Arc::new(class))));
        is_changed
    }

    /// Removes all classes.
    pub fn clear(&mut self) {
        self.all.clear();
    }

    /// Returns the names of all classes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.all.keys().map(String::as_str)
    }

    /// Returns the class that backs an extended resource. Among several, that is the newest, and then the first by name.
    #[must_use]
    pub fn backing(&self, resource: &str) -> Option<&str> {
        if let Some(name) = resource.strip_prefix(IMPLICIT_PREFIX) {
            return self.all.get_key_value(name).map(|(name, _)| name.as_str());
        }
        let all =
            self.all.iter().filter(|(_, it)| it.spec.extended_resource_name.as_deref() == Some(resource));
        all.min_by_key(|(_, it)| Reverse(&it.metadata.creation_timestamp)).map(|(name, _)| name.as_str())
    }

    /// Returns the extended resource that stands for the devices of a class.
    #[must_use]
    pub fn resource_name(&self, class: &str) -> String {
        let explicit = self.all.get(class).and_then(|class| class.spec.extended_resource_name.clone());
        explicit.unwrap_or_else(|| format!("{IMPLICIT_PREFIX}{class}"))
    }

    /// Returns the classes that select a device. A selector that fails selects nothing.
    pub fn of_device(&mut self, driver: &str, device: &Device) -> Vec<String> {
        let mut matches = |expression: &str| {
            let mut budget = orlop_cel::device::MAX_COST;
            self.selectors.get(expression).and_then(|it| it.matches(driver, device, &mut budget)) == Ok(true)
        };
        let selecting = self
            .all
            .iter()
            .filter(|(_, class)| class.error.is_none())
            .filter(|(_, class)| class.spec.selectors.iter().all(|it| matches(&it.cel.expression)));
        selecting.map(|(name, _)| name.clone()).collect()
    }

    /// Resolves the `spec` of a ResourceClaim, given as JSON.
    ///
    /// # Errors
    /// The claim cannot be allocated with the current classes.
    pub fn resolve(&mut self, spec: &str) -> Result<Demand, DemandError> {
        let ResourceClaimSpec { devices: claim } =
            serde_json::from_str(spec).map_err(|error| DemandError::Invalid(error.to_string()))?;
        if claim.requests.iter().any(|request| request.alternatives().next().is_none()) {
            return Err(DemandError::Invalid("a request has neither exactly nor firstAvailable".to_owned()));
        }
        let mut requests: Vec<Vec<_>> = Vec::new();
        for parent in &claim.requests {
            let alternatives = parent.alternatives().map(|request| self.alternative(&claim, parent, request));
            requests.push(alternatives.collect::<Result<_, _>>()?);
        }
        match requests.iter().map(|it| min_count(it)).fold(0, usize::saturating_add) {
            fewest if fewest > MAX_RESULTS => Err(DemandError::TooManyDevices(fewest)),
            _ => Ok(Demand { claim, requests }),
        }
    }

    fn alternative(
        &mut self,
        claim: &DeviceClaim,
        parent: &DeviceRequest,
        request: &ExactDeviceRequest,
    ) -> Result<Alternative, DemandError> {
        let name = match request.name.as_str() {
            "" => parent.name.clone(),
            own => format!("{}/{own}", parent.name),
        };
        let class_name = &request.device_class_name;
        let Some(class) = self.all.get(class_name).cloned() else {
            return Err(DemandError::NoClass { request: name, class: class_name.clone() });
        };
        if let Some(error) = &class.error {
            return Err(DemandError::UnreadableClass { class: class_name.clone(), error: error.clone() });
        }

        let mut selectors = Vec::new();
        for (kind, owner, list) in
            [("class", class_name, &class.spec.selectors), ("request", &name, &request.selectors)]
        {
            for (position, selector) in list.iter().enumerate() {
                let origin = format!("{kind} {owner}: selector #{position}");
                match self.selectors.get(&selector.cel.expression) {
                    Ok(selector) => selectors.push((origin, selector)),
                    Err(error) => return Err(DemandError::Selector { origin, error }),
                }
            }
        }
        let mut alternative = Alternative {
            name: name.into(),
            request: request.clone(),
            class,
            selectors,
            constraints: Vec::new(),
        };
        let applying =
            claim.constraints.iter().enumerate().filter(|(_, it)| alternative.is_among(&it.requests));
        alternative.constraints = applying.map(|(position, _)| position).collect();
        Ok(alternative)
    }
}
