//! The plugin's `spec.config`. `manifest.json` has its schema.

use orlop_sdk::planner::{DAY, Time};
use serde::Deserialize;
use std::num::NonZeroU32;

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) order: QueueOrder,
    pub(crate) backfill_order: BackfillOrder,
    half_life_days: NonZeroU32,
    aging_minutes: NonZeroU32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum QueueOrder {
    FairShare,
    FirstComeFirstServed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum BackfillOrder {
    ShortestFirst,
    QueueOrder,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            order: QueueOrder::FairShare,
            backfill_order: BackfillOrder::ShortestFirst,
            half_life_days: const { NonZeroU32::new(7).unwrap() },
            aging_minutes: const { NonZeroU32::new(12 * 60).unwrap() },
        }
    }
}

impl Config {
    /// Whether this is plain EASY backfill, which has one reservation for all partitions.
    pub(crate) fn is_easy(&self) -> bool {
        self.order == QueueOrder::FirstComeFirstServed && self.backfill_order == BackfillOrder::QueueOrder
    }

    /// Whether the order may be relaxed to shorten waits: by slack in reservations, and by the recovery from a drain.
    pub(crate) fn is_default_order(&self) -> bool {
        self.order == QueueOrder::FairShare && self.backfill_order == BackfillOrder::ShortestFirst
    }

    /// The time after which past usage counts half.
    pub(crate) fn half_life(&self) -> Time {
        Time::from(self.half_life_days.get()) * DAY
    }

    /// The age at which backfill ranks a group as if its user and its queues had used half as much.
    pub(crate) fn aging(&self) -> Time {
        Time::from(self.aging_minutes.get()) * 60_000
    }
}
