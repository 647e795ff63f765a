//! Clients for the other members, used by openraft and by this crate.

use crate::blocking::Blocking;
use crate::identity::Identity;
use crate::published::Published;
use crate::state::chain;
use crate::transport::{
    CallError, Connection, DialError, Dialer, PeerState, Stream, TransferError, Transport, send_snapshot,
};
use crate::types::{LogId, MemberId, Node, StoredMembership, TypeConfig};
use crate::wire::{Lease, PeerRequest, PeerResponse, Purpose};
use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::Bytes;
use futures::future::select_all;
use openraft::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, Snapshot, Vote};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Initial and maximum backoff after a member fails to respond.
const BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(800);
/// Delay before a snapshot is sent again.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of unanswered heartbeats whose answers still count, about a second's worth.
const MAX_LATE_HEARTBEATS: usize = 8;

type Answer = oneshot::Receiver<Result<Bytes, CallError>>;

/// The connections to one other member.
pub(crate) struct Peer {
    pub(crate) place: Arc<PeerState>,
    control: Connection,
    log: Connection,
    requests: Connection,
}

impl Peer {
    /// Sends a request that is answered immediately.
    pub(crate) async fn control(&self, ask: &PeerRequest) -> Result<PeerResponse, CallError> {
        read(self.control.call(ask.encode()).await?)
    }

    /// Sends a request that may take a long time.
    pub(crate) async fn request(&self, ask: &PeerRequest) -> Result<PeerResponse, CallError> {
        read(self.requests.call(ask.encode()).await?)
    }
}

/// Decodes a response. If it is undecodable, the request may still have been executed.
fn read(record: Bytes) -> Result<PeerResponse, CallError> {
    PeerResponse::decode(&record).map_err(|error| {
        tracing::warn!(%error, "a member sent an invalid response");
        CallError::Lost
    })
}

/// All other members.
pub(crate) struct Peers {
    dialer: Arc<Dialer>,
    members: Mutex<HashMap<MemberId, Arc<Peer>>>,
    /// The term in which this member campaigns before the leader's lease has expired, and the reason.
    campaign: Mutex<(u64, Lease)>,
    pub(crate) blocking: Blocking,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl Peers {
    pub(crate) fn new(
        me: Identity,
        address: String,
        transport: Option<Arc<dyn Transport>>,
        blocking: Blocking,
        published: Arc<Published>,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Arc<Self> {
        let dialer = Arc::new(Dialer::new(me, address, transport, published));
        let (members, campaign) = (Mutex::default(), Mutex::new((0, Lease::Holds)));
        Arc::new(Self { dialer, members, campaign, blocking, tracker, cancel })
    }

    pub(crate) fn transport(&self) -> Option<&Arc<dyn Transport>> {
        self.dialer.transport.as_ref()
    }

    /// Returns the connections to a member, creating them on first use.
    pub(crate) fn get(&self, id: MemberId, node: &Node) -> Arc<Peer> {
        let mut members = self.members.lock();
        if let Some(peer) = members.get(&id) {
            peer.place.list(&node.address);
            return peer.clone();
        }
        let place = Arc::new(PeerState::new(id, &node.address));
        let line = |purpose| Connection::start(&self.dialer, &place, purpose, &self.tracker, &self.cancel);
        let (control, log) = (line(Purpose::Control), line(Purpose::Log));
        let peer = Arc::new(Peer { control, log, requests: line(Purpose::Requests), place: place.clone() });
        members.insert(id, peer.clone());
        peer
    }

    /// Drops the peers that are no longer members.
    pub(crate) fn keep(&self, membership: &StoredMembership) {
        self.members.lock().retain(|id, _| membership.membership().get_node(id).is_some());
    }

    /// Returns the address that a member announced when it connected, if the membership has another one.
    pub(crate) fn announced(&self, id: MemberId) -> Option<String> {
        self.members.lock().get(&id)?.place.announced()
    }

    /// Connects to whichever member is at `address`, which thereby learns this member's address.
    pub(crate) async fn introduce(&self, address: &str) -> Result<Stream, DialError> {
        self.dialer.dial_any(address).await
    }

    /// Watches for another member's report that this one was removed.
    pub(crate) fn watch_removed(&self) -> watch::Receiver<Option<LogId>> {
        self.dialer.removed.subscribe()
    }

    /// Records another member's report that this one was removed.
    pub(crate) fn removed(&self, by: LogId) {
        self.dialer.removed.send_replace(Some(by));
    }

    /// Records that this member is about to campaign for the term after `term`. `lease` gives the reason to ignore that
    /// term's leader lease.
    pub(crate) fn campaign(&self, term: u64, lease: Lease) {
        *self.campaign.lock() = (term + 1, lease);
    }
}

/// Creates openraft's network clients.
pub(crate) struct Network(pub(crate) Arc<Peers>);

/// openraft's client for one member. openraft creates several per member.
pub(crate) struct Client {
    peers: Arc<Peers>,
    peer: Arc<Peer>,
    /// Entries that were sent but not acknowledged before openraft timed out.
    pending: Option<Pending>,
    heartbeats: Heartbeats,
}

/// Heartbeats that were not answered before openraft timed out.
#[derive(Default)]
struct Heartbeats {
    /// The vote and the previous log ID that they all carry.
    subject: (Vote<MemberId>, Option<LogId>),
    /// Newest first.
    answers: VecDeque<Answer>,
}

struct Pending {
    vote: Vote<MemberId>,
    first: LogId,
    last: LogId,
    answer: Answer,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: MemberId, node: &Node) -> Client {
        Client {
            peer: self.0.get(target, node),
            peers: self.0.clone(),
            pending: None,
            heartbeats: Heartbeats::default(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("member {0} is not responding")]
struct NoAnswer(MemberId);

type Rpc<T> = Result<T, RPCError<MemberId, Node, RaftError<MemberId>>>;

impl Client {
    fn unreachable(&self) -> Unreachable {
        Unreachable::new(&NoAnswer(self.peer.place.member))
    }

    /// On a slow link, no answer arrives within openraft's timeout. The answer to an equal, earlier heartbeat then
    /// stands in for it, or the leader would consider itself isolated. Reads never rely on these answers.
    async fn heartbeat(&mut self, rpc: AppendEntriesRequest<TypeConfig>) -> Result<PeerResponse, CallError> {
        let Heartbeats { subject, answers } = &mut self.heartbeats;
        let is_equal = std::mem::replace(subject, (rpc.vote, rpc.prev_log_id)) == *subject;
        answers.truncate(if is_equal { MAX_LATE_HEARTBEATS } else { 0 });
        answers.push_front(self.peer.control.begin(PeerRequest::Append(rpc).encode()).await?);
        let (answer, at, _) = select_all(answers.iter_mut()).await;
        answers.truncate(at);
        read(answer.map_err(|_| CallError::Lost)??)
    }

    /// Replication may take longer than openraft's timeout of one heartbeat, after which openraft resends the entries
    /// with any newer ones. This waits for the first transmission instead. Otherwise one slow disk would delay all
    /// later entries too.
    async fn append(&mut self, rpc: AppendEntriesRequest<TypeConfig>) -> Result<PeerResponse, CallError> {
        let (Some(first), Some(last)) = (rpc.entries.first(), rpc.entries.last()) else {
            return self.heartbeat(rpc).await;
        };
        let (vote, first, last) = (rpc.vote, first.log_id, last.log_id);
        let begins = |p: &Pending| p.vote == vote && p.first == first && p.last <= last;
        if !self.pending.as_ref().is_some_and(begins) {
            self.pending = None;
            let answer = self.peer.log.begin(PeerRequest::Append(rpc).encode()).await?;
            self.pending = Some(Pending { vote, first, last, answer });
        }
        let Some(pending) = &mut self.pending else { return Err(CallError::Lost) };
        let (answer, sent) = ((&mut pending.answer).await, pending.last);
        self.pending = None;
        match read(answer.map_err(|_| CallError::Lost)??)? {
            PeerResponse::Append(AppendEntriesResponse::Success) if sent < last => {
                Ok(PeerResponse::Append(AppendEntriesResponse::PartialSuccess(Some(sent))))
            }
            answer => Ok(answer),
        }
    }
}

impl RaftNetwork<TypeConfig> for Client {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<MemberId>> {
        match self.append(rpc).await {
            Ok(PeerResponse::Append(response)) => Ok(response),
            _ => Err(self.unreachable().into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<MemberId>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<MemberId>> {
        let (term, lease) = *self.peers.campaign.lock();
        let lease = if request.vote.leader_id.term == term { lease } else { Lease::Holds };
        match self.peer.control(&PeerRequest::Vote { request, lease }).await {
            Ok(PeerResponse::Vote(response)) => Ok(response),
            _ => Err(self.unreachable().into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<MemberId>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<TypeConfig, Fatal<MemberId>>> {
        let (peers, place) = (&self.peers, &self.peer.place);
        let sending = async {
            let error = match send_snapshot(&peers.dialer, place, vote, snapshot, &peers.blocking).await {
                Ok(vote) => return Some(SnapshotResponse { vote }),
                Err(error) => error,
            };
            // A failure to connect has already been recorded.
            if !matches!(error, TransferError::Dial(_)) {
                tracing::warn!(member = place.member, error = %chain(&error), "could not send the snapshot");
                tokio::time::sleep(SNAPSHOT_PAUSE).await;
            }
            None
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sending => sent.ok_or_else(|| self.unreachable().into()),
        }
    }

    fn backoff(&self) -> Backoff {
        let delays = ExponentialBuilder::new().with_min_delay(BACKOFF).with_max_delay(MAX_BACKOFF);
        Backoff::new(delays.without_max_times().build())
    }
}
