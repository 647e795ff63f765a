//! The declarations of an admission plugin.

mod diff;
mod merge;
mod policy;
mod serve;

pub use policy::{ExistingViolations, FailurePolicy, Mode, Policy, Workloads};
pub use serve::AdmissionContext;

use crate::access::Access;
use crate::export::{Kind, Phase, ServeAdmission};
use crate::plugin::deref_to_plugin;
use crate::resource::RuleTarget;
use crate::{Object, Operation, Plugin, Resource, Result, bail, config};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

type Handler<C> = Box<dyn Fn(&mut Object, &mut AdmissionContext<C>) -> Result>;

/// An admission plugin whose configuration has the type `C`. Its handlers run in the order of their declaration.
pub struct Admission<C = ()> {
    /// The scope and the mode, which the host applies.
    pub policy: Policy,
    plugin: Plugin,
    rules: Vec<Rule<C>>,
}
deref_to_plugin!(Admission);

struct Rule<C> {
    phase: Phase,
    resources: Vec<Resource>,
    operations: Vec<Operation>,
    handler: Handler<C>,
}

impl<C: 'static> Admission<C> {
    /// Calls `handler` before an object is stored. For a deletion, it receives the stored object. `T` is [`Object`] or
    /// your own type.
    ///
    /// An error is not a denial: it means that the handler could not decide, and the failure policy applies.
    pub fn validate<T: DeserializeOwned + 'static>(
        &mut self,
        resources: &[Resource],
        handler: fn(T, &mut AdmissionContext<C>) -> Result,
    ) -> AdmissionRule<'_> {
        self.plugin.access.mention("validate", resources);
        self.declare(Phase::Validate, resources, Box::new(move |object, ctx| handler(object.parse()?, ctx)))
    }

    /// Like [`Self::validate`], but runs earlier, and `handler` changes the object in place. Fields that `T` lacks are
    /// kept. A field that becomes null, or is no longer serialized, is removed.
    pub fn mutate<T: Serialize + DeserializeOwned + 'static>(
        &mut self,
        resources: &[Resource],
        handler: fn(&mut T, &mut AdmissionContext<C>) -> Result,
    ) -> AdmissionRule<'_> {
        let handler: Handler<C> = Box::new(move |object, ctx| {
            let mut typed = object.parse()?;
            let before = serde_json::to_value(&typed)?;
            handler(&mut typed, ctx)?;

            let after = serde_json::to_value(&typed)?;
            if after != before {
                *object = merge::merge(object, &before, &after, "")?.into();
            }
            Ok(())
        });
        self.plugin.access.mention("mutate", resources);
        self.declare(Phase::Mutate, resources, handler)
    }

    fn declare(&mut self, phase: Phase, resources: &[Resource], handler: Handler<C>) -> AdmissionRule<'_> {
        let operations = vec![Operation::Create, Operation::Update];
        let rule = self.rules.push_mut(Rule { phase, resources: resources.to_vec(), operations, handler });
        AdmissionRule { access: &mut self.plugin.access, operations: &mut rule.operations }
    }
}

impl<C: DeserializeOwned + 'static> Kind for Admission<C> {
    type Instance = ServeAdmission;

    fn empty() -> Self {
        Self { policy: Policy::default(), plugin: Plugin::default(), rules: Vec::new() }
    }

    fn manifest(&self) -> Result<Value> {
        if self.rules.is_empty() {
            bail!("the plugin has no handlers");
        }

        let mut operations: BTreeMap<RuleTarget, BTreeSet<String>> = BTreeMap::new();
        let mut versions: BTreeMap<RuleTarget, BTreeSet<&str>> = BTreeMap::new();
        for rule in &self.rules {
            if rule.resources.is_empty() || rule.operations.is_empty() {
                bail!("an admission handler needs at least one resource and one operation");
            }
            for resource in &rule.resources {
                let names =
                    rule.operations.iter().map(|operation| format!("{operation:?}").to_ascii_uppercase());
                operations.entry(resource.target()).or_default().extend(names);
                versions
                    .entry(resource.target())
                    .or_default()
                    .extend(resource.api_version.rsplit('/').next());
            }
        }

        let rule = |(target, names): (&RuleTarget, _)| {
            json!({
                "operations": names, "apiGroups": [target.group], "apiVersions": versions.get(target),
                "resources": [target.path], "scope": "*",
            })
        };
        let section = json!({
            "phases": BTreeSet::from_iter(self.rules.iter().map(|rule| rule.phase)),
            "rules": Vec::from_iter(operations.iter().map(rule)),
            "oldObject": operations.values().flatten().any(|name| name == "UPDATE" || name == "DELETE"),
            "policy": self.policy.describe(),
        });

        let mut manifest = self.describe::<C>("admission", "orlop:admission/admission@2.0.0", section)?;
        self.access.reject_within()?;
        self.access.reject_named()?;
        manifest["queries"] = self.access.queries()?;
        Ok(manifest)
    }

    fn start(self, config: &[u8]) -> Result<ServeAdmission> {
        let config = config::parse(config)?;
        Ok(Box::new(move |phase, request| self.serve(&config, phase, request)))
    }
}

/// Declares when an admission handler runs, and what it reads.
pub struct AdmissionRule<'a> {
    access: &'a mut Access,
    operations: &'a mut Vec<Operation>,
}

impl AdmissionRule<'_> {
    /// Replaces the default, which is `Create` and `Update`.
    pub fn operations(self, operations: &[Operation]) -> Self {
        *self.operations = operations.to_vec();
        self
    }

    /// Allows [`Reader::get`](crate::Reader::get) and [`Reader::list`](crate::Reader::list).
    pub fn reads(self, resources: &[Resource]) -> Self {
        self.access.reads.extend(resources);
        self
    }

    /// Allows [`Reader::image`](crate::Reader::image).
    pub fn images(self) -> Self {
        self.access.images = true;
        self
    }
}
