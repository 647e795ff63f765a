//! The kinds of problems, each with its remedy.

use orlop_devices::{Cause, DemandError, Unsatisfied};
use orlop_responses::devices::DeviceProblem;

/// A kind of problem, and what was observed.
pub(crate) type Diagnosis = (Kind, String);

/// What is wrong. If nodes reject a pod for different reasons, the greatest is reported: a node whose GPUs are in use
/// says more than all nodes that have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Nothing publishes such devices.
    NoDriver,
    /// No device matches the class and the selectors.
    NoMatch,
    /// The matching devices are too few or too small, even when they are idle.
    TooFew,
    /// The nodes that may have the devices are rejected for other reasons.
    OtherNodes,
    /// A pool is incomplete or invalid.
    Pool,
    /// A driver or device plugin has stopped.
    DriverDown,
    /// A device is reported as unhealthy.
    Unhealthy,
    /// The devices have a taint that the claim does not tolerate.
    Tainted,
    /// The free devices cannot be combined as the claim requires.
    Constraint,
    /// Others hold the devices.
    InUse,
    /// An allocated device is no longer published.
    Missing,
    /// A selector does not compile, fails or costs too much.
    Selector,
    /// The DeviceClass does not exist.
    NoClass,
    /// The ResourceClaim or its template does not exist.
    NoClaim,
    /// A ResourceClaim, DeviceClass, Node or pod cannot be decoded.
    Unreadable,
}

impl Kind {
    /// Returns the code of the doctor's finding, and the remedy.
    #[must_use]
    pub const fn advice(self) -> (&'static str, &'static str) {
        match self {
            Self::NoDriver => (
                "device-driver-missing",
                "check the name of the class or resource, and install or start its DRA driver or device plugin; `orlop doctor` on a node with a GPU checks that host",
            ),
            Self::NoMatch => (
                "device-request-unsatisfiable",
                "compare the selectors of the claim and its class with `kubectl get resourceslices -o yaml`; if the class's driver has no slice there, install or start it",
            ),
            Self::TooFew => (
                "device-request-unsatisfiable",
                "waiting does not help: request fewer or smaller devices for each pod, because one node must provide them all",
            ),
            Self::OtherNodes => (
                "pod-unschedulable",
                "check why the nodes that have the devices are rejected, for example for a taint, a node selector or the pod's other requests",
            ),
            Self::Pool => (
                "device-pool-unusable",
                "if this lasts, read the log of the DRA driver and restart it, so that it publishes the whole pool again",
            ),
            Self::DriverDown => (
                "device-driver-down",
                "check that the node's DRA driver or device plugin is running, and read its log",
            ),
            Self::Unhealthy => (
                "device-unhealthy",
                "read the log of the DRA driver or device plugin, and `dmesg` on the node; a pod keeps an unhealthy device until it is deleted",
            ),
            Self::Tainted => (
                "device-tainted",
                "fix the problem for which the driver set the taint, or add a toleration to the claim's request",
            ),
            Self::Constraint => (
                "device-request-unsatisfiable",
                "relax the claim's constraints or request fewer devices; waiting helps only if suitable devices are in use",
            ),
            Self::InUse => (
                "devices-in-use",
                "wait until the pods that hold the devices end, or stop one of them; the dashboard's Devices page shows them",
            ),
            Self::Missing => (
                "device-missing",
                "check the device and its DRA driver; to get another device, delete all pods that use the claim",
            ),
            Self::Selector => (
                "device-selector-failing",
                "fix or simplify the CEL selector, and test for optional attributes with `has()`; a claim or template must be created again to change it",
            ),
            Self::NoClass => (
                "device-class-missing",
                "use a name from `kubectl get deviceclasses`, or install the DRA driver that provides the class",
            ),
            Self::NoClaim => (
                "device-claim-missing",
                "create it in the pod's namespace, or fix its name in the pod's `spec.resourceClaims`",
            ),
            Self::Unreadable => (
                "device-object-unreadable",
                "correct the object, or delete it and create it again; a claim keeps its devices until then",
            ),
        }
    }
}

impl From<Cause> for Kind {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::NoDevices => Self::NoDriver,
            Cause::NoMatch => Self::NoMatch,
            Cause::TooFew | Cause::TooSmall => Self::TooFew,
            Cause::Tainted => Self::Tainted,
            Cause::InUse | Cause::Consumed => Self::InUse,
        }
    }
}

impl From<&Unsatisfied> for Kind {
    fn from(reason: &Unsatisfied) -> Self {
        match reason {
            Unsatisfied::Request { cause, .. } => (*cause).into(),
            Unsatisfied::Together | Unsatisfied::Constraint(_) => Self::Constraint,
            Unsatisfied::TooManyDevices => Self::TooFew,
            Unsatisfied::Pool { .. } => Self::Pool,
            Unsatisfied::Selector { .. } | Unsatisfied::TooExpensive => Self::Selector,
        }
    }
}

impl From<&DemandError> for Kind {
    fn from(error: &DemandError) -> Self {
        match error {
            DemandError::NoClass { .. } => Self::NoClass,
            DemandError::UnreadableClass { .. } => Self::Unreadable,
            DemandError::Selector { .. } => Self::Selector,
            DemandError::Invalid(_) | DemandError::TooManyDevices(_) => Self::TooFew,
        }
    }
}

/// A problem in the form of the doctor's findings. Its texts start in lower case and have no full stop.
#[derive(Debug)]
pub struct Problem {
    /// Determines the code and the remedy.
    pub kind: Kind,
    /// Identifies the problem for scripts.
    pub code: &'static str,
    /// The pod, node or pool.
    pub subject: String,
    /// What was observed.
    pub cause: String,
    /// What to do.
    pub remedy: &'static str,
}

impl From<&Problem> for DeviceProblem {
    fn from(problem: &Problem) -> Self {
        Self {
            code: problem.code.to_owned(),
            subject: problem.subject.clone(),
            cause: problem.cause.clone(),
            remedy: problem.remedy.to_owned(),
        }
    }
}

impl Problem {
    pub(crate) fn new(subject: String, (kind, cause): Diagnosis) -> Self {
        let (code, remedy) = kind.advice();
        Self { kind, code, subject, cause, remedy }
    }
}
