//! The other members, as openraft and this crate call them.

use crate::blocking::Blocking;
use crate::identity::Identity;
use crate::published::Published;
use crate::state::chain;
use crate::transport::{CallError, Dialer, Line, Place, TransferError, Wires, send_snapshot};
use crate::types::{LogId, MemberId, Node, StoredMembership, TypeConfig};
use crate::wire::{Answer, Ask, Lease, Purpose};
use bytes::Bytes;
use openraft::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, Snapshot, Vote};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long openraft leaves a member alone that did not answer, at first and at last.
const BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(800);
/// Pause before a snapshot is sent again.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(2);

/// The lines to one other member.
pub(crate) struct Peer {
    pub(crate) place: Arc<Place>,
    control: Line,
    log: Line,
    requests: Line,
}

impl Peer {
    /// Asks for something that is answered at once.
    pub(crate) async fn control(&self, ask: &Ask) -> Result<Answer, CallError> {
        read(self.control.call(ask.encode()).await?)
    }

    /// Asks for something that may take long.
    pub(crate) async fn request(&self, ask: &Ask) -> Result<Answer, CallError> {
        read(self.requests.call(ask.encode()).await?)
    }
}

/// What cannot be read may nevertheless have happened.
fn read(record: Bytes) -> Result<Answer, CallError> {
    Answer::decode(&record).map_err(|error| {
        tracing::warn!(%error, "a member sent what is no answer");
        CallError::Lost
    })
}

/// All other members.
pub(crate) struct Peers {
    dialer: Arc<Dialer>,
    members: Mutex<HashMap<MemberId, Arc<Peer>>>,
    /// The term in which this member wants to lead before the leader's lease has ended, and why.
    campaign: Mutex<(u64, Lease)>,
    pub(crate) blocking: Blocking,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl Peers {
    pub(crate) fn new(
        me: Identity,
        address: String,
        wires: Option<Arc<dyn Wires>>,
        blocking: Blocking,
        published: Arc<Published>,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Arc<Self> {
        let dialer = Arc::new(Dialer::new(me, address, wires, published));
        let (members, campaign) = (Mutex::default(), Mutex::new((0, Lease::Holds)));
        Arc::new(Self { dialer, members, campaign, blocking, tracker, cancel })
    }

    pub(crate) fn wires(&self) -> Option<&Arc<dyn Wires>> {
        self.dialer.wires.as_ref()
    }

    /// The lines to a member; they are made when they are first asked for.
    pub(crate) fn get(&self, id: MemberId, node: &Node) -> Arc<Peer> {
        let mut members = self.members.lock();
        if let Some(peer) = members.get(&id) {
            peer.place.list(&node.address);
            return peer.clone();
        }
        let place = Arc::new(Place::new(id, &node.address));
        let line = |purpose| Line::start(&self.dialer, &place, purpose, &self.tracker, &self.cancel);
        let (control, log) = (line(Purpose::Control), line(Purpose::Log));
        let peer = Arc::new(Peer { control, log, requests: line(Purpose::Requests), place: place.clone() });
        members.insert(id, peer.clone());
        peer
    }

    /// Forgets who is no member any more.
    pub(crate) fn keep(&self, membership: &StoredMembership) {
        self.members.lock().retain(|id, _| membership.membership().get_node(id).is_some());
    }

    /// Somebody was called by a member that says where it is.
    pub(crate) fn called(&self, id: MemberId, address: &str) {
        if let Some(peer) = self.members.lock().get(&id) {
            peer.place.called(address);
        }
    }

    /// Says when another member tells that this one was removed.
    pub(crate) fn watch_removed(&self) -> watch::Receiver<Option<LogId>> {
        self.dialer.removed.subscribe()
    }

    /// Another member says that this one was removed.
    pub(crate) fn removed(&self, by: LogId) {
        self.dialer.removed.send_replace(Some(by));
    }

    /// This member is about to want to lead after the term `term`, whose leader has no lease because of
    /// `lease`.
    pub(crate) fn campaign(&self, term: u64, lease: Lease) {
        *self.campaign.lock() = (term + 1, lease);
    }
}

/// Makes openraft's clients.
pub(crate) struct Network(pub(crate) Arc<Peers>);

/// What openraft calls one member by. There are several for each.
pub(crate) struct Client {
    peers: Arc<Peers>,
    peer: Arc<Peer>,
    /// Entries that were sent and not answered before openraft's patience ended.
    pending: Option<Pending>,
}

struct Pending {
    vote: Vote<MemberId>,
    first: LogId,
    last: LogId,
    answer: oneshot::Receiver<Result<Bytes, CallError>>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: MemberId, node: &Node) -> Client {
        Client { peer: self.0.get(target, node), peers: self.0.clone(), pending: None }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("member {0} does not answer")]
struct NoAnswer(MemberId);

type Rpc<T> = Result<T, RPCError<MemberId, Node, RaftError<MemberId>>>;

impl Client {
    fn unreachable(&self) -> Unreachable {
        Unreachable::new(&NoAnswer(self.peer.place.member))
    }

    /// Entries may need longer than openraft waits, which is one heartbeat: it then sends them again, and
    /// those that came meanwhile. The first sending is waited for instead, or a slow disk would make
    /// all others late, too.
    async fn append(&mut self, rpc: AppendEntriesRequest<TypeConfig>) -> Result<Answer, CallError> {
        let (Some(first), Some(last)) = (rpc.entries.first(), rpc.entries.last()) else {
            return self.peer.control(&Ask::Append(rpc)).await;
        };
        let (vote, first, last) = (rpc.vote, first.log_id, last.log_id);
        let begins = |p: &Pending| p.vote == vote && p.first == first && p.last <= last;
        if !self.pending.as_ref().is_some_and(begins) {
            self.pending = None;
            let answer = self.peer.log.begin(Ask::Append(rpc).encode()).await?;
            self.pending = Some(Pending { vote, first, last, answer });
        }
        let Some(pending) = &mut self.pending else { return Err(CallError::Lost) };
        let (answer, sent) = ((&mut pending.answer).await, pending.last);
        self.pending = None;
        match read(answer.map_err(|_| CallError::Lost)??)? {
            Answer::Append(AppendEntriesResponse::Success) if sent < last => {
                Ok(Answer::Append(AppendEntriesResponse::PartialSuccess(Some(sent))))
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
            Ok(Answer::Append(response)) => Ok(response),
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
        match self.peer.control(&Ask::Vote { request, lease }).await {
            Ok(Answer::Vote(response)) => Ok(response),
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
            // A member that cannot be called is known to be away.
            if !matches!(error, TransferError::Dial(_)) {
                tracing::warn!(member = place.member, error = %chain(&error), "the snapshot did not arrive");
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
        let doubled = |last: &Duration| Some((*last * 2).min(MAX_BACKOFF));
        Backoff::new(std::iter::successors(Some(BACKOFF), doubled))
    }
}
