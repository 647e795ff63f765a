//! Installs projects with kubectl, as their users do: twice client-side, then twice server-side.

use crate::differential::normalize;
use crate::differential::objects::{Object, Project, group, text};
use crate::differential::report::Report;
use crate::differential::servers::{APPLY, Both, Controllers, JSON, Servers};
use anyhow::{Result, ensure};
use orlop_tests::{Output, within};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Projects that are installed together, because starting kubectl costs more than most of its requests.
const MAX_BATCH: usize = 12;
/// How long the controllers may take to bring all objects of a batch into the same state.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(45);
const DELETE_TIMEOUT: Duration = Duration::from_secs(300);

const CLIENT_SIDE: &[&str] = &["apply"];
const SERVER_SIDE: &[&str] = &["apply", "--server-side"];

pub(crate) fn compare(servers: &Servers, projects: Vec<Project>, report: &mut Report) -> Result<()> {
    let mut batches: Vec<(usize, Vec<Object>)> = Vec::new();
    let mut total = 0;
    for project in &projects {
        let (objects, unknown) = project.objects(&servers.kubernetes)?;
        println!(
            "project {}: {} objects; {unknown} left out, without a name or a known type",
            project.name,
            objects.len()
        );
        total += objects.len();
        let names: BTreeSet<String> = objects.iter().map(short_name).collect();
        let fits = |(count, batch): &&mut (usize, Vec<Object>)| {
            *count < MAX_BATCH && batch.iter().all(|object| !names.contains(&short_name(object)))
        };
        match batches.iter_mut().find(fits) {
            Some((count, batch)) => {
                *count += 1;
                batch.extend(objects);
            }
            None => batches.push((1, objects)),
        }
    }
    println!("{} projects, {total} objects", projects.len());
    for (count, objects) in batches {
        println!("installing {count} projects");
        Batch { servers, report, objects }.run()?;
    }
    Ok(())
}

/// As kubectl prints it: `deployment.apps/web`.
fn short_name(object: &Object) -> String {
    let kind = format!("{}.{}", object.kind().to_lowercase(), group(&object.manifest));
    format!("{}/{}", kind.trim_end_matches('.'), object.name())
}

/// Stands for all objects of a batch in the report.
fn list(first: &Object) -> Object {
    Object { manifest: json!({"kind": "List", "metadata": {"name": "all"}}), ..first.clone() }
}

struct Batch<'a> {
    servers: &'a Servers,
    report: &'a mut Report,
    objects: Vec<Object>,
}

impl Batch<'_> {
    fn run(mut self) -> Result<()> {
        let all = self.objects.clone();
        // Namespaces take long to delete, and built-in objects must stay.
        let mut created = Vec::new();
        for object in all.iter().filter(|object| object.kind() != "Namespace") {
            if self.servers.both(|server| Ok(server.get(&object.path())?.code))? == [404, 404] {
                created.push(object.clone());
            }
        }

        self.install("client-side apply", CLIENT_SIDE)?;
        self.apply("second client-side apply", CLIENT_SIDE, |_| true)?;
        self.compare_stored("after the second client-side apply")?;
        self.diff("client-side diff", &["diff"])?;
        self.apply("change to server-side apply", SERVER_SIDE, |_| true)?;
        self.compare_stored("after the change to server-side apply")?;
        self.delete(&created)?;

        self.objects = all;
        self.install("server-side apply", SERVER_SIDE)?;
        self.apply("second server-side apply", SERVER_SIDE, |_| true)?;
        self.compare_stored("after the second server-side apply")?;
        self.diff("server-side diff", &["diff", "--server-side", "--force-conflicts"])?;
        self.delete(&created)
    }

    /// Creates the objects, each after a dry run. Those that a server refuses take no further part.
    fn install(&mut self, step: &str, args: &[&str]) -> Result<()> {
        for is_prerequisite in [true, false] {
            let is_due = |object: &Object| object.is_prerequisite() == is_prerequisite;
            for object in self.objects.iter().filter(|object| is_due(object)) {
                let answers = self.servers.both(|server| {
                    let answer = if args == SERVER_SIDE {
                        let path = format!("{}?dryRun=All&fieldManager=differential", object.path());
                        server.send("PATCH", &path, APPLY, &object.manifest)?
                    } else {
                        server.send(
                            "POST",
                            &format!("{}?dryRun=All", object.collection),
                            JSON,
                            &object.manifest,
                        )?
                    };
                    Ok(normalize::answer(answer, Controllers::Running))
                })?;
                self.report.compare(object, &format!("dry run before {step}"), &answers);
            }
            let refused = self.apply(step, args, is_due)?;
            self.objects.retain(|object| !refused.contains(&object.path()));
            for object in self.objects.iter().filter(|object| is_due(object)) {
                self.servers.both(|server| {
                    object.wait_until_usable(server)?;
                    let account = format!("/api/v1/namespaces/{}/serviceaccounts/default", object.name());
                    within(DELETE_TIMEOUT, &account, || {
                        Ok((object.kind() != "Namespace" || server.get(&account)?.is_success()).then_some(()))
                    })
                })?;
            }
        }
        self.compare_stored(&format!("after {step}"))
    }

    fn kubectl(&self, args: &[&str], objects: &[&Object]) -> Result<Both<Output>> {
        let file = tempfile::Builder::new().suffix(".json").tempfile()?;
        let manifests: Vec<&Value> = objects.iter().map(|object| &object.manifest).collect();
        std::fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": manifests}).to_string())?;
        self.servers.both(|server| server.kubectl(args, file.path()))
    }

    /// Compares what kubectl says about each object, and its warnings. Returns the paths of the refused objects.
    fn apply(
        &mut self,
        step: &str,
        args: &[&str],
        is_due: impl Fn(&Object) -> bool,
    ) -> Result<BTreeSet<String>> {
        let objects: Vec<&Object> = self.objects.iter().filter(|object| is_due(object)).collect();
        let mut refused = BTreeSet::new();
        let Some(first) = objects.first() else { return Ok(refused) };
        let outputs = self.kubectl(args, &objects)?;
        let [kubernetes, _] = &outputs;
        ensure!(
            kubernetes.success || !kubernetes.stdout.is_empty() || objects.len() == 1,
            "{step} failed: {}",
            kubernetes.stderr
        );
        for object in &objects {
            let prefix = format!("{} ", short_name(object));
            let verdicts = outputs.each_ref().map(|output| {
                let verdicts: Vec<&str> =
                    output.stdout.lines().filter_map(|line| line.strip_prefix(&prefix)).collect();
                if !verdicts.is_empty() {
                    return json!({"code": verdicts.join(", ")});
                }
                refused.insert(object.path());
                let error =
                    output.stderr.lines().find(|line| line.contains(&format!("\"{}\"", object.name())));
                json!({"code": "refused", "message": error})
            });
            if verdicts.iter().all(|verdict| verdict["code"] == "refused") {
                println!("both refuse the {step} of {} of {}", short_name(object), object.project);
            }
            self.report.compare(object, step, &verdicts);
        }
        // kubectl does not say which object a warning is about.
        let warnings = outputs.map(|output| {
            let warnings = output.stderr.lines().filter_map(|line| line.strip_prefix("Warning: "));
            json!({"warnings": normalize::set(warnings.map(str::to_owned))})
        });
        self.report.compare(&list(first), step, &warnings);
        Ok(refused)
    }

    fn compare_stored(&mut self, step: &str) -> Result<()> {
        let mut pending: Vec<(&Object, Both<Value>)> =
            self.objects.iter().map(|object| (object, Both::default())).collect();
        let mut failure = None;
        // What still differs when the time is up is reported below.
        let _ = within(SETTLE_TIMEOUT, "the controllers", || {
            for (object, mut answers) in std::mem::take(&mut pending) {
                let read = self
                    .servers
                    .both(|server| Ok(normalize::answer(server.get(&object.path())?, Controllers::Running)));
                match read {
                    Ok(read) => answers = read,
                    Err(error) => failure = Some(error),
                }
                // Controllers change only objects of these kinds.
                let may_settle = [
                    "Deployment",
                    "Job",
                    "Pod",
                    "PersistentVolumeClaim",
                    "PersistentVolume",
                    "ClusterRole",
                    "Secret",
                ];
                if may_settle.contains(&object.kind()) && !self.report.accepts(object, step, &answers) {
                    pending.push((object, answers));
                } else {
                    self.report.compare(object, step, &answers);
                }
            }
            Ok((pending.is_empty() || failure.is_some()).then_some(()))
        });
        for (object, answers) in pending {
            self.report.compare(object, step, &answers);
        }
        failure.map_or(Ok(()), Err)
    }

    /// Compares the changed lines that `kubectl diff` shows for each object.
    fn diff(&mut self, step: &str, args: &[&str]) -> Result<()> {
        // The rules of an aggregated role depend on the built-in roles.
        let objects: Vec<&Object> =
            self.objects.iter().filter(|object| object.manifest["aggregationRule"].is_null()).collect();
        let outputs = self.kubectl(args, &objects)?;
        // kubectl stops at the first object that is refused, and then shows nothing.
        let verdicts = outputs.each_ref().map(|output| {
            let has_failed = !output.success && output.stdout.is_empty();
            json!({"code": if has_failed { "failed" } else { "shown" }, "message": output.stderr})
        });
        let [kubernetes, _] = &verdicts;
        ensure!(kubernetes["code"] == "shown", "{step} failed on Kubernetes: {}", kubernetes["message"]);
        if !objects.first().is_some_and(|first| self.report.compare(&list(first), step, &verdicts)) {
            return Ok(());
        }
        for object in objects {
            let namespace = Some(text(&object.manifest, "/metadata/namespace"));
            let namespace =
                namespace.filter(|_| object.collection.contains("/namespaces/")).unwrap_or_default();
            let file = format!(".{}.{namespace}.{}\t", object.kind(), object.name());
            let changes = outputs.each_ref().map(|output| {
                let lines = output.stdout.lines().skip_while(|line| !(line.starts_with("+++ ") && line.contains(&file)));
                let lines = lines.skip(1).take_while(|line| !line.starts_with("diff "));
                json!({"diff": normalize::set(lines.filter(|line| line.starts_with(['+', '-'])).map(str::to_owned))})
            });
            self.report.compare(object, step, &changes);
        }
        Ok(())
    }

    fn delete(&self, objects: &[Object]) -> Result<()> {
        let options = json!({"propagationPolicy": "Background"});
        let (definitions, others): (Vec<_>, Vec<_>) =
            objects.iter().partition(|object| object.is_prerequisite());
        let deleted = self.servers.both(|server| {
            for objects in [&others, &definitions] {
                for object in objects {
                    server.send("DELETE", &object.path(), JSON, &options)?;
                }
                for object in objects {
                    within(DELETE_TIMEOUT, &format!("{} to be deleted", object.path()), || {
                        let answer = server.get(&object.path())?;
                        // The operator that would remove them does not run.
                        if !object.manifest["metadata"]["finalizers"].is_null() {
                            server.send(
                                "PATCH",
                                &object.path(),
                                crate::differential::servers::MERGE,
                                &json!({"metadata": {"finalizers": null}}),
                            )?;
                        }
                        Ok((answer.code == 404).then_some(()))
                    })?;
                }
            }
            Ok(())
        });
        deleted.map(drop)
    }
}
