//! The hooks that a plugin can declare.

/// The extension points that a plugin implements, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hooks(pub u32);

impl Hooks {
    /// PreFilter and Filter.
    pub const FILTER: Self = Self(1);
    /// PreScore and Score.
    pub const SCORE: Self = Self(1 << 1);
    /// Filters hypothetical rows.
    pub const OVERLAY: Self = Self(1 << 2);
    /// PreEnqueue.
    pub const PRE_ENQUEUE: Self = Self(1 << 3);
    /// QueueSort.
    pub const QUEUE_SORT: Self = Self(1 << 4);
    /// Reserve and Unreserve.
    pub const RESERVE: Self = Self(1 << 5);
    /// Permit.
    pub const PERMIT: Self = Self(1 << 6);
    /// PreBind.
    pub const PRE_BIND: Self = Self(1 << 7);
    /// Bind.
    pub const BIND: Self = Self(1 << 8);
    /// PostBind.
    pub const POST_BIND: Self = Self(1 << 9);
    /// PostFilter, that is preemption.
    pub const POST_FILTER: Self = Self(1 << 10);
    /// Moves running pods to better nodes.
    pub const REBALANCE: Self = Self(1 << 11);
    /// Lists the devices that a pod could get, and accepts an order for them.
    pub const OFFER_DEVICES: Self = Self(1 << 12);
    /// Scores those devices.
    pub const SCORE_DEVICES: Self = Self(1 << 13);

    /// Name in manifests, and bit.
    pub const TABLE: [(&'static str, Self); 14] = [
        ("filter", Self::FILTER),
        ("score", Self::SCORE),
        ("overlay", Self::OVERLAY),
        ("pre-enqueue", Self::PRE_ENQUEUE),
        ("queue-sort", Self::QUEUE_SORT),
        ("reserve", Self::RESERVE),
        ("permit", Self::PERMIT),
        ("pre-bind", Self::PRE_BIND),
        ("bind", Self::BIND),
        ("post-bind", Self::POST_BIND),
        ("post-filter", Self::POST_FILTER),
        ("rebalance", Self::REBALANCE),
        ("offer-devices", Self::OFFER_DEVICES),
        ("score-devices", Self::SCORE_DEVICES),
    ];

    /// Adds the hooks for devices, which a profile enables along with Reserve and Score.
    #[must_use]
    pub fn with_implied(self) -> Self {
        let implied = [(Self::RESERVE, Self::OFFER_DEVICES), (Self::SCORE, Self::SCORE_DEVICES)];
        implied.into_iter().filter(|(point, _)| self.has(*point)).fold(self, |all, (_, hook)| all.or(hook))
    }

    /// Returns the union.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether all of `other` is in the set.
    #[must_use]
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether the sets share a hook.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// Orders the queue by priority, which is also the scheduler's behaviour without a queue sort plugin.
pub const PRIORITY_SORT: &str = "PrioritySort";

/// A hook at which plugins after the first are not called.
pub(crate) struct ExclusiveHook {
    pub(crate) hook: Hooks,
    /// Its extension point, as a profile names it.
    pub(crate) point: &'static str,
    pub(crate) default_plugin: &'static str,
}

/// At `bind`, a plugin may pass a pod on to the next one; DefaultBinder never does.
pub(crate) const EXCLUSIVE_HOOKS: [ExclusiveHook; 3] = [
    ExclusiveHook { hook: Hooks::QUEUE_SORT, point: "queueSort", default_plugin: PRIORITY_SORT },
    ExclusiveHook { hook: Hooks::POST_FILTER, point: "postFilter", default_plugin: "DefaultPreemption" },
    ExclusiveHook { hook: Hooks::BIND, point: "bind", default_plugin: "DefaultBinder" },
];
