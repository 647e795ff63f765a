//! Objects from manifests, and where they belong in the API.

use crate::differential::servers::{JSON, Server, Servers};
use anyhow::{Context, Result, ensure};
use orlop_tests::eventually;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The manifests of one project. Its name is also the namespace of the objects that have none.
pub(crate) struct Project {
    pub(crate) name: String,
    pub(crate) manifests: Vec<Value>,
}

/// An object of a type that kube-apiserver serves.
#[derive(Clone)]
pub(crate) struct Object {
    pub(crate) project: String,
    pub(crate) manifest: Value,
    /// The path of its collection.
    pub(crate) collection: String,
}

pub(crate) fn text<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub(crate) fn items<'v>(value: &'v Value, pointer: &str) -> &'v [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The group of an object; empty for the core group.
pub(crate) fn group(manifest: &Value) -> &str {
    text(manifest, "/apiVersion").split_once('/').unwrap_or_default().0
}

impl Object {
    pub(crate) fn kind(&self) -> &str {
        text(&self.manifest, "/kind")
    }

    pub(crate) fn name(&self) -> &str {
        text(&self.manifest, "/metadata/name")
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.collection, self.name())
    }

    /// Whether other objects need it to exist.
    pub(crate) fn is_prerequisite(&self) -> bool {
        matches!(self.kind(), "Namespace" | "CustomResourceDefinition")
    }

    /// Waits until the objects that need this one can be created.
    pub(crate) fn wait_until_usable(&self, server: &Server) -> Result<()> {
        if self.kind() != "CustomResourceDefinition" {
            return Ok(());
        }
        let spec = &self.manifest["spec"];
        let Some(version) = items(spec, "/versions").iter().find(|version| version["served"] == true) else {
            return Ok(());
        };
        let path = format!("/apis/{}/{}", text(spec, "/group"), text(version, "/name"));
        eventually(&format!("{} to be served", self.name()), || {
            let resources = server.get(&path)?.body;
            Ok(items(&resources, "/resources")
                .iter()
                .any(|one| one["name"] == spec["names"]["plural"])
                .then_some(()))
        })
    }
}

fn sorted(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Each subdirectory is a project, and so are the manifests in the directory itself.
pub(crate) fn read_projects(directory: &Path) -> Result<Vec<Project>> {
    let mut projects = Vec::new();
    for path in sorted(directory)?.into_iter().filter(|path| path.is_dir()).chain([directory.to_owned()]) {
        let name = if path == directory {
            "default".into()
        } else {
            path.file_name().unwrap_or_default().to_string_lossy()
        };
        let mut manifests = Vec::new();
        for file in sorted(&path)? {
            if file
                .extension()
                .is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|known| extension == *known))
            {
                manifests
                    .extend(read_file(&file).with_context(|| format!("cannot read {}", file.display()))?);
            }
        }
        if !manifests.is_empty() {
            projects.push(Project { name: name.into_owned(), manifests });
        }
    }
    ensure!(!projects.is_empty(), "{} has no manifests", directory.display());
    Ok(projects)
}

fn read_file(file: &Path) -> Result<Vec<Value>> {
    let mut manifests = Vec::new();
    for document in orlop_yaml::documents(&fs::read(file)?) {
        match document?.to_value()?.0 {
            list if text(&list, "/kind").ends_with("List") && list["items"].is_array() => {
                manifests.extend_from_slice(items(&list, "/items"));
            }
            Value::Null => {}
            manifest => manifests.push(manifest),
        }
    }
    for manifest in &mut manifests {
        // No pod runs that could answer a webhook, so none may be called.
        for webhook in manifest.get_mut("webhooks").and_then(Value::as_array_mut).into_iter().flatten() {
            webhook["objectSelector"]["matchLabels"]["differential.orlop.dev/never"] = "true".into();
        }
    }
    Ok(manifests)
}

impl Project {
    /// Returns its objects with the namespaces that they need, and the number of manifests whose type is not served.
    pub(crate) fn objects(&self, kubernetes: &Server) -> Result<(Vec<Object>, usize)> {
        let (mut objects, mut unknown) = (BTreeMap::new(), 0);
        let mut discovery = BTreeMap::new();
        for (position, manifest) in self.manifests.iter().enumerate() {
            let version = text(manifest, "/apiVersion");
            let root = format!("/{}/{version}", if version == "v1" { "api" } else { "apis" });
            if !discovery.contains_key(&root) {
                discovery.insert(root.clone(), kubernetes.get(&root)?.body);
            }
            let resource = self.custom_resource(manifest).or_else(|| {
                let resources = items(discovery.get(&root)?, "/resources").iter();
                let mut whole = resources.filter(|resource| !text(resource, "/name").contains('/'));
                let found = whole.find(|resource| resource["kind"] == manifest["kind"])?;
                Some((text(found, "/name"), found["namespaced"] == true))
            });
            let Some((plural, is_namespaced)) =
                resource.filter(|_| !text(manifest, "/metadata/name").is_empty())
            else {
                unknown += 1;
                continue;
            };
            let mut manifest = manifest.clone();
            let mut collection = format!("{root}/{plural}");
            if is_namespaced {
                let name = Some(text(&manifest, "/metadata/namespace")).filter(|name| !name.is_empty());
                let name = name.unwrap_or(&self.name).to_owned();
                collection = format!("{root}/namespaces/{name}/{plural}");
                if !["default", "kube-system", "kube-public"].contains(&name.as_str()) {
                    let namespace =
                        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
                    let namespace = self.object(namespace, "/api/v1/namespaces".to_owned());
                    objects.entry(namespace.path()).or_insert((0, namespace));
                }
                manifest["metadata"]["namespace"] = name.into();
            }
            let object = self.object(manifest, collection);
            objects.insert(object.path(), (position, object));
        }
        let mut objects: Vec<_> = objects.into_values().collect();
        objects.sort_by_key(|(position, object)| (!object.is_prerequisite(), *position));
        Ok((objects.into_iter().map(|(_, object)| object).collect(), unknown))
    }

    fn object(&self, manifest: Value, collection: String) -> Object {
        Object { project: self.name.clone(), manifest, collection }
    }

    /// The plural of a kind that the project defines, and whether it is namespaced.
    fn custom_resource(&self, manifest: &Value) -> Option<(&str, bool)> {
        let mut specs = self
            .manifests
            .iter()
            .filter(|one| one["kind"] == "CustomResourceDefinition")
            .map(|one| &one["spec"]);
        let spec = specs
            .find(|spec| spec["group"] == group(manifest) && spec["names"]["kind"] == manifest["kind"])?;
        Some((text(spec, "/names/plural"), spec["scope"] == "Namespaced"))
    }
}

/// Creates all objects of the projects in a directory on servers without controllers, and returns them.
pub(crate) fn install(servers: &Servers, directory: &Path) -> Result<Vec<Object>> {
    let mut objects = Vec::new();
    for project in read_projects(directory)? {
        objects.extend(project.objects(&servers.kubernetes)?.0);
    }
    servers.both(|server| {
        for object in &objects {
            let answer = server.send("POST", &object.collection, JSON, &object.manifest)?;
            ensure!(answer.is_success(), "cannot create {}: {}", object.path(), answer.body["message"]);
            object.wait_until_usable(server)?;
            if object.kind() == "Namespace" {
                let accounts = format!("/api/v1/namespaces/{}/serviceaccounts", object.name());
                server.send("POST", &accounts, JSON, &json!({"metadata": {"name": "default"}}))?;
            }
        }
        Ok(())
    })?;
    Ok(objects)
}
