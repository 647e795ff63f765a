//! The worker's part of DRA: retries, Events, and the status of a pod whose claims are still prepared.

use super::{Worker, after};
use crate::dra::error::DraError;
use crate::dra::references::has_claims;
use crate::pod::backoff::signed_delay;
use crate::pod::model::Claims;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::ErrorChain;
use orlop_types::core::v1::PodStatus;

const FIRST_BACKOFF: SignedDuration = SignedDuration::from_secs(1);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_secs(16);

impl Worker {
    /// Notices that the pod has claims, or had some before the agent started.
    pub(super) fn track_claims(&mut self) {
        if self.model.claims == Claims::Absent
            && (has_claims(&self.model.pod) || !self.deps.dra.checkpoint.of_pod(&self.model.uid).is_empty())
        {
            self.model.claims = Claims::Unprepared { retry_at: Timestamp::MIN };
        }
    }

    pub(super) fn claims_prepared(&mut self, result: Result<(), DraError>, now: Timestamp) {
        self.model.claims = match result {
            Ok(()) => {
                self.claim_failures = 0;
                Claims::Prepared
            }
            Err(error) => {
                let message = format!("Failed to prepare dynamic resources: {}", ErrorChain(&error));
                self.warn("FailedPrepareDynamicResources", &message);
                Claims::Unprepared { retry_at: self.next_claim_retry(now) }
            }
        };
    }

    pub(super) fn claims_unprepared(&mut self, result: Result<(), DraError>, now: Timestamp) {
        self.model.claims = match result {
            Ok(()) => Claims::Released,
            Err(error) => {
                let message = format!("Failed to unprepare dynamic resources: {}", ErrorChain(&error));
                self.warn("FailedUnprepareDynamicResources", &message);
                Claims::UnprepareFailed { retry_at: self.next_claim_retry(now) }
            }
        };
    }

    fn next_claim_retry(&mut self, now: Timestamp) -> Timestamp {
        let delay = signed_delay(FIRST_BACKOFF, MAX_BACKOFF, self.claim_failures);
        self.claim_failures = self.claim_failures.saturating_add(1);
        after(now, delay.as_secs())
    }

    pub(super) fn retry_claims(&mut self, now: Timestamp) {
        if let Claims::Unprepared { retry_at } | Claims::UnprepareFailed { retry_at } = &mut self.model.claims
        {
            *retry_at = now;
        }
    }

    /// Withholds a terminal phase until all containers have stopped and the claims are unprepared, because it releases
    /// the pod's quota, resources and devices.
    pub(super) fn withhold_terminal_phase(&self, status: &mut PodStatus, known: Option<&PodStatus>) {
        let is_terminal = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
        if is_terminal && (self.model.has_live_containers() || !self.model.claims.are_released()) {
            status.phase = Some(known.and_then(|s| s.phase.clone()).unwrap_or_else(|| "Pending".to_owned()));
            status.reason = known.and_then(|s| s.reason.clone());
            status.message = known.and_then(|s| s.message.clone());
        }
    }
}
