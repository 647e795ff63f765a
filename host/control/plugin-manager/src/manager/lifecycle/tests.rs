//! Seeded events on three masters, each with its own lifecycle of one mandatory admission plugin.
//!
//! The simulation stands in for the runner and the API. Stagings finish in any order and can fail, masters see the object late,
//! the leader changes, and masters restart.

use super::*;
use crate::manager::PluginManager;
use orlop_plugin::{PluginError, Runtime, RuntimeOptions};
use orlop_plugin_api::Stage;
use orlop_plugin_fixtures::admission;
use orlop_plugin_set::PluginProvider;
use orlop_plugin_set::object::{EmbeddedModule, FetchError};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const NAME: &str = "policy";
const MASTERS: [&str; 3] = ["a", "b", "c"];

impl Lifecycle {
    pub(in crate::manager) fn end_pause(&mut self) {
        self.rollback.end_pause();
    }

    pub(in crate::manager) fn has_found_no_fallback(&self) -> bool {
        self.rollback.has_found_nothing()
    }

    pub(in crate::manager) fn check_latency(&mut self) {
        self.latency.check(self.revisions.active(), self.rollout.settings());
    }
}

/// The `PluginRevision`s. A spec is identified by its configuration.
#[derive(Default)]
struct Revisions(Vec<PluginSpec>);

impl Revisions {
    fn record(&mut self, spec: &PluginSpec) -> u64 {
        let position = self.0.iter().position(|known| known.config == spec.config).unwrap_or_else(|| {
            self.0.push(spec.content());
            self.0.len() - 1
        });
        position as u64 + 1
    }
}

impl Records for Revisions {
    fn spec(&self, _plugin: &str, _uid: &str, number: u64) -> Option<PluginSpec> {
        self.0.get(usize::try_from(number.checked_sub(1)?).unwrap()).cloned()
    }

    fn is_same(&self, plugin: &str, uid: &str, number: u64, spec: &PluginSpec) -> bool {
        self.spec(plugin, uid, number).is_some_and(|recorded| recorded.config == spec.config)
    }
}

struct Member {
    life: Lifecycle,
    jobs: Vec<Job>,
    /// The version of the object that its watch has delivered.
    seen: Value,
}

impl Member {
    fn new(object: &Value) -> Self {
        Self { life: Lifecycle::new(NAME, false), jobs: Vec::new(), seen: object.clone() }
    }

    fn object(&self) -> orlop_apimachinery::Object {
        orlop_apimachinery::Object::from_value(&self.seen).unwrap()
    }

    fn observed(&self) -> Arc<Observed> {
        Arc::new(Observed::parse(&self.object()).unwrap())
    }
}

struct Simulation<'s> {
    manager: &'s PluginManager,
    template: Arc<ActivePlugin>,
    random: StdRng,
    now: Instant,
    object: Value,
    revisions: Revisions,
    members: Vec<Member>,
    leader: usize,
    fetches_fail: bool,
}

impl<'s> Simulation<'s> {
    fn new(manager: &'s PluginManager, seed: u64) -> Self {
        let spec = json!({ "source": { "file": "/policy.wasm" }, "config": { "version": 0 } });
        let object = json!({ "metadata": { "name": NAME, "uid": "u", "generation": 1 }, "spec": spec });
        Self {
            manager,
            template: manager.sets().borrow().plugins["template"].clone(),
            random: StdRng::seed_from_u64(seed),
            now: Instant::now(),
            members: MASTERS.map(|_| Member::new(&object)).into(),
            object,
            revisions: Revisions::default(),
            leader: 0,
            fetches_fail: false,
        }
    }

    fn context<'c>(
        manager: &'c PluginManager,
        revisions: &'c Revisions,
        now: Instant,
        master: usize,
        leader: usize,
    ) -> Context<'c> {
        let other = |name: &&str| Master { name: (*name).to_owned(), address: [0; 4].into(), is_live: true };
        Context {
            now,
            identity: MASTERS[master],
            role: Role { schedules: false, controls: master == leader },
            other_masters: MASTERS.iter().filter(|name| **name != MASTERS[master]).map(other).collect(),
            records: Some(revisions),
            ..manager.context(None)
        }
    }

    fn send(&mut self, master: usize, event: Event) {
        let mut actions = VecDeque::from([Action::Then(event.into())]);
        while let Some(action) = actions.pop_front() {
            let event = match action {
                Action::Then(event) => *event,
                Action::Stage(job) if job.is_awaited => self.stage(&job),
                Action::Stage(job) => {
                    self.members[master].jobs.push(job);
                    continue;
                }
                Action::Authorize { plugin, purpose } => {
                    Event::Authorized { plugin, purpose, is_allowed: true }
                }
                Action::Fetch { serial, number } => {
                    let spec = PluginSpec::of(&self.members[master].object()).unwrap();
                    let is_requested = spec
                        .pinned()
                        .map_or_else(|| self.revisions.is_same("", "", number, &spec), |it| it == number);
                    Event::Fetched { serial, is_requested }
                }
                _ => continue,
            };

            let cx = Self::context(self.manager, &self.revisions, self.now, master, self.leader);
            for consequence in self.members[master].life.handle(event, &cx).into_iter().rev() {
                actions.push_front(consequence);
            }
        }
    }

    fn stage(&mut self, job: &Job) -> Event {
        let result = job.sources.first().map(|source| {
            let number = source.record().unwrap_or(0);
            let spec = match source {
                Source::Spec { spec, .. } => spec.content(),
                _ => self.revisions.spec("", "", number).unwrap(),
            };
            if self.fetches_fail && self.random.random_ratio(1, 4) {
                return Err(Refusal {
                    error: StageError::Fetch(FetchError::SourceTimeout),
                    stage: Stage::Fetch,
                    facts: None,
                });
            }

            let manifest =
                orlop_plugin::Manifest { name: "Policy".into(), ..(**self.template.manifest()).clone() };
            let facts = Facts {
                spec,
                names: orlop_plugin_set::names::Names::of(&manifest),
                ..(*self.template.facts).clone()
            };
            let plugin = self.manager.renew(&self.template);
            let plugin = ActivePlugin {
                revision: job.serial,
                builtin: false,
                facts: Arc::new(facts),
                number: AtomicU64::new(number),
                ..plugin
            };
            Ok(ActivePlugin { options: plugin.options_under(&self.manager.policy.borrow()), ..plugin })
        });
        Event::Staged { serial: job.serial, result }
    }

    fn finish_a_job(&mut self, master: usize) {
        let count = self.members[master].jobs.len();
        if count > 0 {
            let job = self.members[master].jobs.remove(self.random.random_range(0..count));
            let event = self.stage(&job);
            self.send(master, event);
        }
    }

    /// Does what one pass of the runner does.
    fn pass(&mut self, master: usize) {
        let member = &self.members[master];
        let observed = member.observed();
        let version = Version {
            spec: PluginSpec::of(&member.object()),
            namespaces: Ok(None),
            observed: observed.clone(),
        };
        self.send(master, Event::Observed(Box::new(version)));
        self.send(master, Event::Tick(observed.clone()));

        for plugin in status::unrecorded(&self.members[master].life) {
            plugin.number.store(self.revisions.record(&plugin.facts.spec), Ordering::Relaxed);
        }
        self.send(master, Event::Recorded(observed));
        self.write_status(master);
    }

    fn write_status(&mut self, master: usize) {
        let cx = Self::context(self.manager, &self.revisions, self.now, master, self.leader);
        let life = &self.members[master].life;
        let mut status = status::describe(life, &self.manager.stager.discovery, &cx);
        summary::summarize(life, &mut status, Vec::new(), false, &cx);

        let object = orlop_apimachinery::Object::from_value(&self.object).unwrap();
        if status.generation > 0 {
            let patch = json!({ "status": crate::manager::report::patch::status(&object, &status).unwrap() });
            orlop_apimachinery::patch::merge_patch(&mut self.object, &patch);
        }
    }

    fn edit(&mut self, spec: Value) {
        let generation = self.object["metadata"]["generation"].as_u64().unwrap() + 1;
        let patch = json!({ "metadata": { "generation": generation }, "spec": spec });
        orlop_apimachinery::patch::merge_patch(&mut self.object, &patch);
    }

    fn step(&mut self) {
        let master = self.random.random_range(0..MASTERS.len());
        match self.random.random_range(0..40) {
            0 | 1 => {
                let version = self.random.random_range(0..4);
                let rollout = self.random.random_ratio(1, 3).then(|| json!({ "shadow": {} }));
                self.edit(json!({ "config": { "version": version }, "revision": null, "rollout": rollout }));
            }
            2 if !self.revisions.0.is_empty() => {
                let number = self.random.random_range(1..=self.revisions.0.len());
                self.edit(json!({ "revision": number }));
            }
            3 => self.edit(json!({ "rollout": null })),
            4 => self.members[master] = Member::new(&self.object),
            5 => {
                // A Lease changes hands more slowly than a watch delivers.
                self.leader = master;
                self.members[master].seen = self.object.clone();
            }
            6 => self.break_active_revision(master),
            7..=9 => self.now += Duration::from_secs(self.random.random_range(1..20)),
            10..=17 => self.members[master].seen = self.object.clone(),
            18..=25 => self.finish_a_job(master),
            _ => self.pass(master),
        }
    }

    fn break_active_revision(&self, master: usize) {
        let life = &self.members[master].life;
        let Some(active) = life.active().filter(|_| life.agreement.fallback() > 0) else { return };
        for _ in 0..orlop_plugin_set::health::FAILURES {
            active.health.failed(Instant::now(), &PluginError::Trap { message: "unreachable".into() });
        }
    }

    fn settle(&mut self) {
        self.fetches_fail = false;
        for _ in 0..12 {
            self.now += Duration::from_secs(301);
            for master in 0..MASTERS.len() {
                self.members[master].seen = self.object.clone();
                self.finish_a_job(master);
                self.finish_a_job(master);
                self.pass(master);
            }
        }
    }

    /// Whether each master runs a revision of the plugin, or rejects the requests that it would check.
    fn is_enforced(&self) -> bool {
        self.members.iter().enumerate().all(|(master, member)| {
            let cx = Self::context(self.manager, &self.revisions, self.now, master, self.leader);
            let awaited =
                enforcement::awaited(NAME, &member.observed(), Some(&member.life), Duration::ZERO, &cx);
            member.life.active().is_some() || awaited.is_some()
        })
    }

    fn running(&self) -> Vec<u64> {
        self.members.iter().map(|member| member.life.active().map_or(0, |active| active.number())).collect()
    }

    fn decisions(&self) -> Value {
        json!([self.object["status"]["activeHistory"], self.object["status"]["candidateRevision"]])
    }
}

#[tokio::test]
async fn masters_agree_a_mandatory_policy_is_never_absent_and_a_restart_changes_no_decision() {
    let module = EmbeddedModule::Plain(admission::plugin("Template", admission::ALLOW).leak());
    let runtime = Arc::new(Runtime::new(&RuntimeOptions::default()).unwrap());
    let policy = tokio::sync::watch::Sender::new(Arc::new(
        PluginPolicy::parse(orlop_plugin_set::policy::DEFAULT).unwrap(),
    ));
    let manager = PluginManager::new(runtime, vec![("template", module)].leak(), policy.subscribe());
    manager.load_builtins(Kind::Admission).await;

    for seed in 0..150 {
        let mut simulation = Simulation::new(&manager, seed);
        simulation.settle();
        simulation.fetches_fail = true;
        for step in 0..200 {
            simulation.step();
            assert!(simulation.is_enforced(), "seed {seed}, step {step}: {:#}", simulation.object);
        }

        simulation.settle();
        let active = simulation.object["status"]["activeRevision"].as_u64().unwrap_or(0);
        assert!(
            active > 0 && simulation.running() == [active; 3],
            "seed {seed}: {:?} {:#}",
            simulation.running(),
            simulation.object
        );

        let status = &simulation.object["status"];
        assert!(status["candidateRevision"].is_null(), "seed {seed}: the rollout has not ended: {status:#}");

        let before = simulation.decisions();
        simulation.members = MASTERS.map(|_| Member::new(&simulation.object)).into();
        simulation.settle();
        assert_eq!(
            (simulation.decisions(), simulation.running()),
            (before, vec![active; 3]),
            "seed {seed}: {:#}",
            simulation.object
        );
    }
}

#[tokio::test]
async fn a_master_waits_for_an_optional_plugin_only_once_it_is_reported_active() {
    let runtime = Arc::new(Runtime::new(&RuntimeOptions::default()).unwrap());
    let policy = Arc::new(PluginPolicy::parse(orlop_plugin_set::policy::DEFAULT).unwrap());
    let manager = PluginManager::new(runtime, &[], tokio::sync::watch::channel(policy).1);

    let optional = json!({ "failurePolicy": "Ignore" });
    for (spec, state, is_mandatory) in [
        (&json!({}), "Loading", Some(true)),
        (&optional, "Loading", None),
        (&optional, "Active", Some(false)),
        (&json!({ "enabled": false }), "Active", None),
    ] {
        let status = json!({ "state": state, "activeRevision": 2, "plugin": "Policy" });
        let member = Member::new(&json!({ "metadata": { "name": NAME }, "spec": spec, "status": status }));
        let awaited =
            enforcement::awaited(NAME, &member.observed(), None, Duration::ZERO, &manager.context(None));
        assert_eq!(awaited.map(|awaited| awaited.is_mandatory), is_mandatory, "{spec} {state}");
    }
}
