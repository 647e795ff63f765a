//! The placed pods and watched objects that one plugin receives in a reduced form, or not at all.
//!
//! A plugin holds data about the whole cluster, so a failure on one such *input* would affect every pod. The search in
//! `profile::search` finds the input, and this module remembers the result. Resources and host ports are columns of the
//! node table, which isolation never changes.

mod reduce;

use orlop_apimachinery::Object;
use reduce::SelectedLabels;
pub(crate) use reduce::{Kind, TooManyKeys};
use serde_json::Value;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Pods and claims above this size, as a plugin receives them, count towards [`MAX_LARGE_BYTES`].
const LARGE: usize = 16 << 10;
/// The total size of the large inputs of one namespace that a plugin receives.
pub(crate) const MAX_LARGE_BYTES: usize = 8 << 20;
/// The maximum number of an owner's isolated inputs that have an Event.
const MAX_REPORTED: usize = 100;
/// How often to check whether an isolation can end.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// How long an owner's last failure is held against its other inputs.
const RETENTION: Duration = Duration::from_secs(600);

/// Who is charged for an input.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Owner {
    Namespace(Arc<str>),
    /// The publisher of a ResourceSlice.
    Node(Arc<str>),
}

/// A placed pod or a watched object, with the fields that the plugin has declared.
#[derive(Clone, Debug)]
pub(crate) struct Input {
    pub(crate) owner: Owner,
    /// A hash of the content, so an object that has changed is another input.
    pub(crate) id: u64,
    pub(crate) bytes: usize,
}

impl Input {
    pub(crate) fn pod(namespace: &str, json: &[u8]) -> Self {
        let id = BuildHasherDefault::<DefaultHasher>::new().hash_one((namespace, json));
        Self { owner: Owner::Namespace(namespace.into()), id, bytes: json.len() }
    }
}

/// How much of an isolated input the plugin receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    /// What the placement of other pods depends on.
    Reduced,
    /// The same without a pod's volumes, and without the labels that no pending pod selects.
    Minimal,
    Withheld,
}

/// Isolates all inputs of an owner from a size on, including future ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeRule {
    pub(crate) min_bytes: usize,
    pub(crate) form: Form,
    /// The total size of these inputs at the failure. The rule ends when half of that is gone.
    pub(crate) total: usize,
}

/// What is known about the inputs of one owner.
#[derive(Clone, Debug, Default)]
pub(crate) struct Account {
    /// The inputs on each of which the plugin fails.
    pub(crate) culprits: HashMap<u64, Form>,
    pub(crate) rule: Option<SizeRule>,
    /// The number of culprits that were found recently.
    pub(crate) strikes: u32,
    /// The time and the message of the last failure.
    pub(crate) failure: Option<(Instant, String)>,
    /// The sizes of the large inputs that the plugin has received.
    large: HashMap<u64, usize>,
    is_over_budget: bool,
    reported: HashSet<u64>,
}

impl Account {
    fn form(&self, input: &Input) -> Option<Form> {
        let by_size = self.rule.filter(|rule| input.bytes >= rule.min_bytes).map(|rule| rule.form);
        by_size.max(self.culprits.get(&input.id).copied())
    }

    /// Counts a large input, and returns whether it is within the budget.
    fn charge(&mut self, input: &Input) -> bool {
        let fits = self.large.contains_key(&input.id)
            || self.large.values().sum::<usize>() + input.bytes <= MAX_LARGE_BYTES;
        if fits {
            self.large.insert(input.id, input.bytes);
        }
        self.is_over_budget |= !fits;
        fits
    }

    /// Forgets the inputs that are gone, and returns whether that may end the isolation of others.
    fn review(&mut self, sizes: &HashMap<u64, usize>, now: Instant) -> bool {
        let large = self.large.len();
        self.large.retain(|id, _| sizes.contains_key(id));
        self.culprits.retain(|id, _| sizes.contains_key(id));
        self.reported.retain(|id| sizes.contains_key(id));
        let has_room = self.large.len() < large && std::mem::take(&mut self.is_over_budget);

        let is_expired = self.failure.as_ref().is_none_or(|(at, _)| now >= *at + RETENTION);
        if is_expired {
            self.strikes = 0;
        }
        let ended = self.rule.take_if(|rule| {
            is_expired
                || sizes.values().filter(|bytes| **bytes >= rule.min_bytes).sum::<usize>() <= rule.total / 2
        });
        has_room || ended.is_some()
    }

    fn is_empty(&self) -> bool {
        self.culprits.is_empty() && self.rule.is_none() && self.large.is_empty() && self.strikes == 0
    }

    /// Explains why an input is isolated.
    fn cause(&self, input: &Input) -> String {
        let error = self.failure.as_ref().map_or("", |(_, error)| error);
        let owner = if matches!(input.owner, Owner::Node(_)) { "node" } else { "namespace" };
        if self.culprits.contains_key(&input.id) {
            format!("it fails on it ({error})")
        } else if self.form(input).is_some() {
            format!("it fails on the objects of this size in this {owner} ({error})")
        } else {
            format!("the large objects of this {owner} exceed {} MiB", MAX_LARGE_BYTES >> 20)
        }
    }
}

/// What an Event is about.
#[derive(Debug)]
pub(crate) enum Subject {
    /// The pods whose placed form has this serial.
    Pods(u64),
    Object(Arc<Object>),
}

/// An isolation that users have not been told about.
#[derive(Debug)]
pub(crate) struct Notice {
    pub(crate) subject: Subject,
    cause: String,
    is_withheld: bool,
}

impl Notice {
    pub(crate) fn message(&self, plugin: &str) -> String {
        let extent = if self.is_withheld { "does not receive" } else { "receives only a part of" };
        let effect = match self.subject {
            Subject::Pods(_) => {
                "The pod's resources and host ports still count, but its own rules may be ignored"
            }
            Subject::Object(_) => "Pods that may depend on it stay Pending",
        };
        format!(
            "Scheduler plugin {plugin} {extent} this object, because {}. {effect}. \
             Correct, shrink or delete the object.",
            self.cause
        )
    }
}

/// One step of a search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Experiment {
    pub(crate) hidden: HashSet<u64>,
    /// What the plugin receives in place of each hidden pod.
    pub(crate) substitute: Option<Vec<u8>>,
}

/// What the plugin receives for an input.
pub(crate) enum Screened {
    Whole,
    Isolated(Option<Vec<u8>>),
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Isolation {
    pub(crate) accounts: BTreeMap<Owner, Account>,
    pub(crate) experiment: Option<Experiment>,
    labels: SelectedLabels,
    notices: Vec<Notice>,
    next_review: Option<Instant>,
}

impl Isolation {
    pub(crate) fn is_idle(&self) -> bool {
        self.accounts.is_empty() && self.experiment.is_none()
    }

    /// Whether an input is sent whole, regardless of its owner.
    pub(crate) fn ignores(&self, json: &[u8]) -> bool {
        json.len() <= LARGE && self.is_idle()
    }

    /// Returns the form that failures have led to.
    pub(crate) fn form(&self, input: &Input) -> Option<Form> {
        self.accounts.get(&input.owner)?.form(input)
    }

    pub(crate) fn account(&mut self, owner: &Owner) -> &mut Account {
        self.accounts.entry(owner.clone()).or_default()
    }

    /// Decides about an input that is about to be sent.
    pub(crate) fn screen(&mut self, input: &Input, kind: Kind, json: &[u8], subject: Subject) -> Screened {
        if let Some(experiment) = self.experiment.as_ref().filter(|it| it.hidden.contains(&input.id)) {
            return Screened::Isolated(experiment.substitute.clone().filter(|_| kind == Kind::Pod));
        }

        let is_charged = input.bytes > LARGE && kind != Kind::Other;
        let form = match self.form(input) {
            Some(form) => form,
            None if is_charged && !self.account(&input.owner).charge(input) => Form::Reduced,
            None => return Screened::Whole,
        };
        let reduced = kind.reduce(json, form, &mut self.labels);

        if self.experiment.is_none()
            && let Some(account) = self.accounts.get_mut(&input.owner)
            && account.reported.len() < MAX_REPORTED
            && account.reported.insert(input.id)
        {
            self.notices.push(Notice {
                subject,
                cause: account.cause(input),
                is_withheld: reduced.is_none(),
            });
        }
        Screened::Isolated(reduced)
    }

    /// Makes reduced pods keep the labels that a pending pod may select. Returns whether they must be sent again.
    pub(crate) fn keep_labels_for(&mut self, pod: &Value) -> Result<bool, TooManyKeys> {
        self.labels.add(pod)
    }

    pub(crate) fn needs_review(&self, now: Instant) -> bool {
        !self.accounts.is_empty() && self.next_review.is_none_or(|at| now >= at)
    }

    /// Compares the accounts with the inputs that exist, and returns whether all inputs must be sent again.
    pub(crate) fn review(&mut self, inputs: &[Input], now: Instant) -> bool {
        let mut sizes: HashMap<&Owner, HashMap<u64, usize>> = HashMap::new();
        for input in inputs {
            sizes.entry(&input.owner).or_default().insert(input.id, input.bytes);
        }

        let mut is_relaxed = false;
        self.accounts.retain(|owner, account| {
            is_relaxed |= account.review(&sizes.remove(owner).unwrap_or_default(), now);
            !account.is_empty()
        });
        if self.accounts.is_empty() {
            self.labels = SelectedLabels::default();
            // The plugin may still hold the reduced form of a pod that will be created again.
            is_relaxed = true;
        }
        self.next_review = Some(now + REVIEW_INTERVAL);
        is_relaxed
    }

    pub(crate) fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }
}
