//! Turns a request of a controller's test into the objects of a cluster, for a golden test or for fault tests.

use super::controller::{ControllerInput, ControllerRequest};
use super::definitions::{self, ForeignResources};
use super::objects::Objects;
use super::{DEFAULT_NOW, Fixtures, InputError};
use crate::head::Metadata;
use crate::resources::Resources;
use crate::test_cluster::{ClusterError, TestCluster};
use orlop_admission::metadata;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object};
use orlop_controller_manager::{ControllerPlugin, ControllerSpec, Declaration, simulation};
use orlop_plugin::Plugin;
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin_set::{access, sections};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The user of the controller's writes.
pub(crate) const USER: &str = "system:plugin:test";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectId {
    pub(crate) gvr: Gvr,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl std::fmt::Display for ObjectId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{separator}{}", self.gvr.resource, self.namespace, self.name)
    }
}

/// What only a run of the plugin shows about its cluster.
#[derive(Clone, Default)]
pub(crate) struct Hints {
    pub(super) foreign: ForeignResources,
    /// Complete versions of the request's `children`, by their position.
    pub(super) children: BTreeMap<usize, Value>,
}

pub(crate) struct Scenario {
    pub(crate) plugin: Arc<Plugin<ControllerWorld>>,
    pub(crate) declaration: Declaration,
    pub(super) foreign: ForeignResources,
    crds: Vec<Value>,
    pub(super) resources: Resources,
    /// The objects that exist when the controller starts.
    pub(crate) objects: BTreeMap<ObjectId, Value>,
    /// The same objects as the test has them.
    pub(super) given: BTreeMap<ObjectId, Value>,
    /// The request's `object`.
    pub(super) primary: Option<ObjectId>,
    /// Milliseconds since the Unix epoch.
    pub(crate) now: i64,
    input: ControllerInput,
    pub(crate) request: ControllerRequest,
}

impl Scenario {
    /// `input` and its `request` are prepared.
    pub(crate) fn new(
        plugin: &Arc<Plugin<ControllerWorld>>,
        input: &ControllerInput,
        request: &ControllerRequest,
        hints: &Hints,
    ) -> Result<Self, InputError> {
        let manifest = plugin.manifest();
        let declaration = sections::declaration(manifest)?;

        // The `changes` of a controller that returns plans start from other objects than its requests.
        let is_shared = manifest.is_handler() || input.changes.is_empty();
        let scopes = is_shared.then_some(&input.objects).into_iter().chain([&request.objects]);
        let given: Vec<_> = scopes.flat_map(Objects::iter).collect();
        let primary = primary_resource(&declaration, request);

        let mut foreign = hints.foreign.clone();
        foreign.note_declared(manifest, &declaration);
        for (gvr, object) in &given {
            foreign.note_object(manifest, gvr, object);
        }
        if let Some(gvr) = &primary {
            foreign.note_object(manifest, gvr, &request.object);
        }

        let crds = foreign.crds(manifest);
        let mut scenario = Self {
            plugin: plugin.clone(),
            declaration,
            foreign,
            resources: Resources::with(&crds),
            crds,
            objects: BTreeMap::new(),
            given: BTreeMap::new(),
            primary: None,
            now: input.now.unwrap_or(DEFAULT_NOW).cast_signed(),
            input: input.clone(),
            request: request.clone(),
        };
        for (gvr, object) in given {
            scenario.add(gvr, object, object.clone());
        }
        if let Some(gvr) = primary {
            scenario.add_primary(gvr, request, hints)?;
        }
        Ok(scenario)
    }

    /// Completes an object as the API server would have stored it. It replaces an earlier one with the same name.
    fn add(&mut self, gvr: Gvr, given: &Value, mut object: Value) -> Option<ObjectId> {
        let row =
            self.resources.find(&gvr.api_version(), &gvr.resource).filter(|row| row.storage().is_some())?;
        let own = Metadata::of(&object);
        let namespace = row.namespaced.then(|| own.namespace_or(self.namespace()).to_owned());
        let name = Some(own.name).filter(|name| !name.is_empty())?.to_owned();
        let id = ObjectId { gvr, namespace: namespace.clone().unwrap_or_default(), name };

        let earlier = self.objects.get(&id).map(|earlier| Metadata::of(earlier).uid.to_owned());
        let defaults = json!({
            "uid": earlier.unwrap_or_else(|| format!("00000000-0000-0000-0000-{:012}", self.objects.len())),
            "creationTimestamp": self.timestamp(),
            "generation": 1,
        });
        for (field, value) in defaults.as_object()? {
            metadata::of(&mut object).ok()?.entry(field).or_insert_with(|| value.clone());
        }
        let metadata = json!({ "namespace": namespace, "resourceVersion": null });
        merge_patch(
            &mut object,
            &json!({ "apiVersion": id.gvr.api_version(), "kind": *row.kind, "metadata": metadata }),
        );

        definitions::allow_omissions(&mut self.crds, &id.gvr, &object);
        self.objects.insert(id.clone(), object);
        self.given.insert(id.clone(), given.clone());
        Some(id)
    }

    /// Returns the namespace of the objects for which the test names none.
    pub(super) fn namespace(&self) -> &str {
        Some(self.request.key.namespace()).filter(|it| !it.is_empty()).unwrap_or("default")
    }

    fn timestamp(&self) -> String {
        jiff::Timestamp::from_second(self.now / 1000).unwrap_or_default().to_string()
    }

    /// Adds the request's object with its finalizer, and marks its children.
    fn add_primary(
        &mut self,
        gvr: Gvr,
        request: &ControllerRequest,
        hints: &Hints,
    ) -> Result<(), InputError> {
        let given = &request.object;
        if !given.is_object() {
            return Ok(());
        }
        let mut object = json!({ "metadata": { "name": request.key.name } });

        let declared = self.declaration.finalizers().find(|primary| primary.gvr() == gvr);
        let finalizer = declared.filter(|_| request.is_finalizing()).map(|it| it.finalizer.as_str());
        if finalizer.is_some() {
            merge_patch(&mut object, &json!({ "metadata": { "deletionTimestamp": self.timestamp() } }));
        }
        merge_patch(&mut object, given);
        if let Some(finalizer) = finalizer {
            let mut finalizers = Metadata::of(given).finalizers;
            finalizers.retain(|other| *other != finalizer);
            finalizers.push(finalizer);
            merge_patch(&mut object, &json!({ "metadata": { "finalizers": finalizers } }));
        }

        let Some(id) = self.add(gvr, given, object) else { return Ok(()) };
        let primary = Object::from_value(&self.objects[&id])
            .map_err(|source| InputError::Object { at: "object".to_owned(), source })?;

        for (position, child) in request.children.iter().flatten().enumerate() {
            let Some(gvr) = self.declaration.owned(child).map(|owned| owned.gvr()) else { continue };
            let complete = hints.children.get(&position).unwrap_or(child).clone();
            if let Some(child) =
                self.add(gvr.clone(), child, complete).and_then(|id| self.objects.get_mut(&id))
            {
                simulation::mark_as_child(USER, (&id.gvr, &primary), (&gvr, child));
            }
        }
        self.primary = Some(id);
        Ok(())
    }

    pub(crate) fn fixtures(&self) -> Fixtures<'_> {
        Fixtures::new(self.input.fixtures(), self.request.fixtures())
    }

    /// Starts a cluster that has the CRDs, but no objects yet.
    pub(crate) async fn start_cluster(&self, fixed_now: Option<i64>) -> Result<TestCluster, ClusterError> {
        let cluster = TestCluster::start(fixed_now).await?;
        cluster.define(&self.crds).await?;
        Ok(cluster)
    }

    /// Stores the objects, and returns their revisions.
    pub(crate) async fn store(&self, cluster: &TestCluster) -> Result<BTreeMap<ObjectId, u64>, ClusterError> {
        let mut revisions = BTreeMap::new();
        for (id, object) in &self.objects {
            revisions.insert(id.clone(), cluster.store(&id.gvr, object).await?);
        }
        Ok(revisions)
    }

    /// Gives a wrapper of the plugin the permissions that its manifest requests.
    pub(crate) fn spec(&self, plugin: Arc<dyn ControllerPlugin>) -> ControllerSpec {
        ControllerSpec {
            plugin,
            user: USER.to_owned(),
            uid: String::new(),
            grants: access::grants(&self.plugin.manifest().permissions),
            namespaces: None,
            is_strict: true,
        }
    }
}

fn primary_resource(declaration: &Declaration, request: &ControllerRequest) -> Option<Gvr> {
    match (request.key.api_version(), request.key.resource()) {
        (_, "") => declaration.primary.as_ref().map(|primary| primary.gvr()),
        (api_version, resource) => Some(Gvr::from_api_version(api_version, resource)),
    }
}
