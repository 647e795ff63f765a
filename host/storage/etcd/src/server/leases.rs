//! The `Lease` service.

use super::{Session, unknown};
use crate::convert::{signed, unsigned};
use crate::errors::to_status;
use crate::wire::{self, LeaseResponse};
use futures::Stream;
use orlop_grpc::{Reply, Requests, Status};
use orlop_store::{LeaseId, Span};
use std::sync::Arc;

/// Minimum TTL in seconds, as in etcd. It leaves time to elect a new leader.
const MIN_TTL: u64 = 2;
const MAX_TTL: u64 = 9_000_000_000;

impl Session {
    pub(super) async fn lease(&self, method: &str, requests: Requests) -> Result<Reply, Status> {
        Ok(match method {
            "LeaseGrant" => Reply::one(&self.grant(requests.one().await?).await?),
            "LeaseRevoke" => {
                let wire::Id { id } = requests.one().await?;
                self.authorize_lease(id).await?;
                self.store.revoke(id).await.map_err(to_status)?;
                self.done()
            }
            "LeaseTimeToLive" => Reply::one(&self.time_to_live(requests.one().await?).await?),
            "LeaseLeases" => {
                let leases =
                    self.store.leases().await.map_err(to_status)?.into_iter().map(|id| wire::Id { id });
                Reply::one(&wire::LeaseLeasesResponse { header: self.header_now(), leases: leases.collect() })
            }
            _ => return Err(unknown(method)),
        })
    }

    pub(super) async fn grant(&self, request: wire::LeaseGrantRequest) -> Result<LeaseResponse, Status> {
        self.permissions.writer()?;
        let ttl = unsigned(request.ttl).max(MIN_TTL);
        if ttl > MAX_TTL {
            return Err(Status::out_of_range("etcdserver: too large lease TTL"));
        }
        let id = if request.id == 0 { rand::random_range(1..LeaseId::MAX) } else { request.id };
        self.store.grant(id, ttl).await.map_err(to_status)?;
        Ok(LeaseResponse { header: self.header_now(), id, ttl: signed(ttl), ..LeaseResponse::default() })
    }

    /// Controlling a lease's lifetime affects all of its keys, so it requires permission to write them.
    async fn authorize_lease(&self, id: LeaseId) -> Result<(), Status> {
        if self.permissions.root().is_ok() {
            return Ok(());
        }
        self.permissions.writer()?;
        let keys = self.store.leased_keys(id).await.map_err(to_status)?;
        keys.into_iter().try_for_each(|key| self.permissions.write(&Span::single(key)))
    }

    async fn time_to_live(&self, request: wire::LeaseTimeToLiveRequest) -> Result<LeaseResponse, Status> {
        let mut answer =
            LeaseResponse { header: self.header_now(), id: request.id, ttl: -1, ..LeaseResponse::default() };
        if let Some(remaining) = self.store.time_to_live(request.id).await.map_err(to_status)? {
            (answer.ttl, answer.granted_ttl) = (signed(remaining.left.as_secs()), signed(remaining.ttl));
            if request.keys {
                answer.keys = self.store.leased_keys(request.id).await.map_err(to_status)?;
                answer.keys.iter().try_for_each(|key| self.permissions.read(&Span::single(key.clone())))?;
            }
        }
        Ok(answer)
    }

    /// An expired lease is reported with a TTL of 0.
    pub(super) fn keep_alive(
        self: Arc<Self>,
        requests: Requests,
    ) -> impl Stream<Item = Result<LeaseResponse, Status>> {
        futures::stream::try_unfold((self, requests), |(this, mut requests)| async move {
            let Some(wire::Id { id }) = requests.next().await? else { return Ok(None) };
            this.authorize_lease(id).await?;
            let ttl =
                this.store.renew(id).await.map_err(to_status)?.map_or(0, |remaining| signed(remaining.ttl));
            let answer = LeaseResponse { header: this.header_now(), id, ttl, ..LeaseResponse::default() };
            Ok(Some((answer, (this, requests))))
        })
    }
}
