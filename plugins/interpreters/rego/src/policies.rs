//! Applies all constraints to a request, and derives the manifest from them.

use crate::flow::Selection;
use crate::inventory::{self, List};
use crate::matching::{self, Subject, matches_any};
use crate::program::{Action, Constraint, EnforcementPoint, Program, SyncedKind};
use crate::reads::Reads;
use crate::review::Review;
use crate::template::Evaluator;
use crate::verdict::{self, Findings};
use crate::{Request, Verdict, builtins, files, json};
use anyhow::Result;
use regorus::Value;
use serde_json::json;

/// The deadline covers a batch of up to 64 requests.
const DEADLINE_MILLISECONDS: u32 = 1000;
const MEMORY_BYTES: u32 = 256 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Cluster,
    /// A request is a case of a gator suite, and the verdict's status lists its `violations`.
    Suite,
}

pub(crate) struct Policies {
    program: Program,
    /// One for each template.
    evaluators: Vec<Evaluator>,
    /// By template and constraint.
    parameters: Vec<Vec<Value>>,
    /// What the criteria of all constraints read of an object.
    criteria: Selection,
    mode: Mode,
    pub(crate) reads: Reads,
}

/// A constraint that matches the request.
struct Evaluation<'a> {
    template: usize,
    constraint: &'a Constraint,
    input: Value,
    lists: Vec<List>,
}

impl Policies {
    pub(crate) fn load(source: &[u8], mode: Mode) -> Result<Self> {
        let program = match mode {
            Mode::Cluster => files::read(source)?,
            Mode::Suite => serde_json::from_slice(source)?,
        };

        let mut evaluators = program.templates.iter().map(Evaluator::new).collect::<Result<Vec<_>>>()?;
        if mode == Mode::Suite {
            evaluators.iter_mut().for_each(Evaluator::enable_print);
        }

        let convert = |constraint: &Constraint| json::parse(constraint.parameters.to_string().as_bytes());
        let parameters =
            program.templates.iter().map(|template| template.constraints.iter().map(convert).collect());
        let parameters = parameters.collect::<Result<_, _>>()?;

        let constraints = program.templates.iter().flat_map(|template| &template.constraints);
        let criteria = matching::selection(constraints.map(|constraint| &constraint.criteria));
        Ok(Self { program, evaluators, parameters, criteria, mode, reads: Reads::default() })
    }

    /// Requests only what a constraint needs, because each read needs a permission and a cache.
    pub(crate) fn manifest(&self) -> Result<String> {
        let mut manifest = json!({
            "manifestVersion": 1,
            "kind": "admission",
            "world": "orlop:admission/admission@2.0.0",
            "limits": {"deadlineMilliseconds": DEADLINE_MILLISECONDS, "memoryBytes": MEMORY_BYTES},
            "admission": {"phases": ["validate"], "rules": self.program.rules, "oldObject": true},
        });
        if let Some(policy) = &self.program.policy {
            manifest["admission"]["policy"] = policy.clone();
        }

        let mut reads = Vec::new();
        let templates = self.program.templates.iter().zip(&self.evaluators);
        for (template, evaluator) in templates.filter(|(template, _)| !template.constraints.is_empty()) {
            for kind in inventory::reads(&evaluator.needs.lookups, &self.program.synced)? {
                let mut read = json!({"apiVersion": kind.api_version, "resource": kind.resource});
                if self.is_shared(kind) {
                    read["shared"] = json!(true);
                }
                if !reads.contains(&read) {
                    reads.push(read);
                }
            }
            if evaluator.needs.time || !reads.is_empty() {
                manifest["queries"] = json!({"reads": reads});
            }

            if template.constraints.iter().any(|constraint| constraint.criteria.namespace_selector.is_some())
                || template.modules.iter().any(|module| module.text.contains("namespaceObject"))
            {
                manifest["admission"]["context"] = json!([{
                    "name": "namespace", "apiVersion": "v1", "resource": "namespaces",
                    "objectName": "{namespace}", "clusterScoped": true, "live": true,
                }]);
            }
        }
        Ok(manifest.to_string())
    }

    /// Whether a denial can depend on the objects of this kind from all namespaces.
    fn is_shared(&self, kind: &SyncedKind) -> bool {
        self.program.templates.iter().zip(&self.evaluators).any(|(template, evaluator)| {
            let mut actions = template.constraints.iter().flat_map(|constraint| &constraint.actions);
            actions.any(|&(point, action)| point == EnforcementPoint::Webhook && action == Action::Deny)
                && evaluator.needs.lookups.iter().any(|lookup| lookup.lists_all(kind))
        })
    }

    pub(crate) fn validate(&mut self, request: &Request) -> Result<Verdict> {
        let verdict = self.decide(request);
        if verdict.is_err() || self.mode == Mode::Suite {
            self.reads.add(&[]);
        }
        verdict
    }

    fn decide(&mut self, request: &Request) -> Result<Verdict> {
        let attributes = json::parse(&request.attributes)?;
        let answers = &attributes["answers"];
        let review = match self.mode {
            Mode::Cluster => Review::from_request(request, &attributes)?,
            Mode::Suite => Review::from_case(request)?,
        };
        builtins::time::set_now(&attributes["now"]);

        let mut findings = Findings::new(review.point);
        let mut evaluations = select(&self.program, &self.parameters, &review, &mut findings);

        self.reads.add_matching(&self.criteria, request, &review);
        for evaluations in evaluations.chunk_by(|first, second| first.template == second.template) {
            let evaluator = &self.evaluators[evaluations[0].template];
            self.reads.add_input(&evaluator.input, request, &review);
            if evaluator.needs.time {
                self.reads.add(&["now"]);
            }
        }

        // One round asks for everything, and nothing is evaluated twice.
        let mut unanswered = Vec::new();
        for Evaluation { template, input, lists, .. } in &mut evaluations {
            *lists = inventory::lists(&self.evaluators[*template].needs.lookups, &self.program.synced, input);
            for list in lists {
                if list.answer(answers).is_none() && !unanswered.contains(list) {
                    unanswered.push(list.clone());
                }
            }
        }
        if !unanswered.is_empty() {
            return Ok(verdict::ask(&unanswered));
        }

        for Evaluation { template, constraint, input, lists } in evaluations {
            match inventory::build(&lists, answers, &self.program.excluded.sync) {
                Ok(inventory) => {
                    findings.add(constraint, self.evaluators[template].evaluate(input, inventory))
                }
                Err(error) => findings.add_undecided(constraint, error),
            }
        }
        Ok(findings.into_verdict())
    }
}

fn select<'a>(
    program: &'a Program,
    parameters: &[Vec<Value>],
    review: &Review,
    findings: &mut Findings,
) -> Vec<Evaluation<'a>> {
    let subjects = Subject::all(review);
    let excluded = if review.point == EnforcementPoint::Audit {
        &program.excluded.audit
    } else {
        &program.excluded.webhook
    };
    if subjects.iter().any(|subject| subject.is_in(excluded)) {
        return Vec::new();
    }

    // A dry run has no effect on a request, so it must not be able to delay one or make it fail.
    let has_effect = |&(point, action): &(EnforcementPoint, Action)| {
        point == review.point && (point != EnforcementPoint::Webhook || action != Action::Dryrun)
    };

    let mut evaluations = Vec::new();
    for (index, (template, parameters)) in program.templates.iter().zip(parameters).enumerate() {
        if !review.is_for(&template.operations) {
            continue;
        }

        let constraints = template.constraints.iter().zip(parameters);
        for (constraint, parameters) in
            constraints.filter(|(constraint, _)| constraint.actions.iter().any(has_effect))
        {
            match matches_any(&constraint.criteria, &subjects, &review.namespace) {
                Ok(true) => {
                    let input =
                        json::object(&[("review", review.value.clone()), ("parameters", parameters.clone())]);
                    evaluations.push(Evaluation { template: index, constraint, input, lists: Vec::new() });
                }
                Ok(false) => {}
                Err(error) => findings.add(constraint, Err(error)),
            }
        }
    }
    evaluations
}
