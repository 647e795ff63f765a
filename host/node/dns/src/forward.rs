//! Forwards queries for names outside the cluster to upstream servers. Concurrent queries are limited, equal ones are
//! coalesced, and responses are cached.
//!
//! If an upstream server forwards a query back to us, it waits for the query in progress, and both time out.

use crate::cache::ResponseCache;
use crate::exchange::{Mode, Question};
use crate::limits::Limits;
use crate::upstream::Upstream;
use crate::wire::{self, Query, Reply};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, Record};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

/// The total timeout across all servers. Clients retry after five seconds.
const TIMEOUT: Duration = Duration::from_millis(4500);
/// After this time without a response the next attempt starts. Earlier ones go on, so a slow server can still respond.
const NEXT_ATTEMPT: Duration = Duration::from_secs(1);
/// The shorter delay after a server that did not respond last time.
const NEXT_ATTEMPT_AFTER_SILENT: Duration = Duration::from_millis(100);
/// The maximum number of concurrent queries, in total and for one pod.
const MAX_QUESTIONS: (usize, usize) = (256, 128);
/// How long a server that did not respond is tried last.
const SILENCE: Duration = Duration::from_secs(10);
/// When the record of a silent server is dropped.
const SILENCE_EXPIRY: Duration = Duration::from_mins(10);

/// `None` if no server responded.
type Answer = Option<Arc<Message>>;

/// The forwarder, with its cache and its queries in progress.
pub(crate) struct Forwarder {
    upstream: Upstream,
    limits: Arc<Limits>,
    under_way: Mutex<HashMap<Question, Arc<OnceCell<Answer>>>>,
    kept: Mutex<ResponseCache>,
    /// The servers that did not respond, and when.
    silent: Mutex<HashMap<SocketAddr, Instant>>,
}

impl Forwarder {
    pub(crate) fn new(upstream: Upstream) -> Self {
        Self {
            upstream,
            limits: Limits::new(MAX_QUESTIONS.0, MAX_QUESTIONS.1),
            under_way: Mutex::default(),
            kept: Mutex::default(),
            silent: Mutex::default(),
        }
    }

    pub(crate) fn upstream(&self) -> &Upstream {
        &self.upstream
    }

    /// Clears the cache, because the upstream servers changed.
    pub(crate) fn clear_cache(&self) {
        *self.kept.lock() = ResponseCache::default();
    }

    /// Resolves a query of `client` for the queried name, or for the name that `aliases` lead to.
    pub(crate) async fn answer(
        &self,
        query: &Query,
        aliases: Vec<Record>,
        name: &Name,
        client: IpAddr,
    ) -> Reply {
        let question = Question {
            name: name.to_lowercase(),
            kind: query.kind,
            unchecked: query.metadata.checking_disabled,
            dnssec: query.dnssec(),
        };
        let kept = self.kept.lock().get(&question);
        let (answer, age) = match kept {
            Some(kept) => kept,
            None => {
                let Some(_place) = self.limits.try_acquire(client) else {
                    return Reply::failed(ResponseCode::ServFail);
                };
                match self.ask(&question).await {
                    Some(answer) => (answer, 0),
                    None => return Reply::failed(ResponseCode::ServFail),
                }
            }
        };
        let aged = |records: &[Record]| {
            let record = |record: &Record| {
                let mut record = record.clone();
                record.ttl = record.ttl.saturating_sub(age);
                if record.name == question.name {
                    // Preserve the letter case of the client's query.
                    record.name = name.clone();
                }
                record
            };
            records.iter().map(record).collect::<Vec<_>>()
        };
        let wants = query.metadata.authentic_data || query.dnssec() == Some(true);
        Reply {
            code: answer.response_code,
            authoritative: false,
            authentic: wants && aliases.is_empty() && answer.authentic_data,
            answers: aliases.into_iter().chain(aged(&answer.answers)).collect(),
            authority: aged(&answer.authorities),
            additional: aged(&answer.additionals),
        }
    }

    /// Queries the upstream servers, or waits for an equal query in progress.
    async fn ask(&self, question: &Question) -> Answer {
        let cell = self.under_way.lock().entry(question.clone()).or_default().clone();
        let answer = cell.get_or_init(|| self.ask_all(question)).await.clone();
        let mut under_way = self.under_way.lock();
        if under_way.get(question).is_some_and(|known| Arc::ptr_eq(known, &cell)) {
            under_way.remove(question);
        }
        answer
    }

    /// Returns the attempts for a question in order, each with the delay before the next one starts.
    fn attempts(&self, question: &Question) -> Vec<(SocketAddr, Mode, Duration)> {
        let (mut servers, silent) = (self.upstream.servers(&question.name), self.silent.lock());
        servers.sort_by_key(|server| silent.get(server).is_some_and(|at| at.elapsed() < SILENCE));
        // A client that requests DNSSEC records cannot use a response without EDNS.
        let second = if question.dnssec == Some(true) { Mode::Udp } else { Mode::PlainUdp };
        let wait = |server: &SocketAddr| {
            if silent.contains_key(server) { NEXT_ATTEMPT_AFTER_SILENT } else { NEXT_ATTEMPT }
        };
        let round = |mode| servers.iter().map(move |server| (*server, mode, wait(server)));
        [Mode::Udp, second, Mode::Tcp].into_iter().flat_map(round).collect()
    }

    fn mark_silent(&self, server: SocketAddr) {
        let mut silent = self.silent.lock();
        silent.retain(|_, at| at.elapsed() < SILENCE_EXPIRY);
        silent.insert(server, Instant::now());
    }

    /// Returns the first complete answer of any server; failing that a truncated one, or an error such as REFUSED.
    async fn ask_all(&self, question: &Question) -> Answer {
        let (mut attempts, mut running) = (self.attempts(question).into_iter(), JoinSet::new());
        let (mut responded, mut fallback) = (Vec::new(), None::<Message>);
        let mut deadline = tokio::time::Instant::now() + TIMEOUT;
        let response = 'asking: loop {
            let started = attempts.find(|(server, ..)| !responded.contains(server));
            let mut next = deadline;
            if let Some((server, mode, wait)) = started {
                let question = question.clone();
                running.spawn(async move { (server, mode, question.ask(server, mode).await) });
                next = next.min(tokio::time::Instant::now() + wait);
            }
            // Wait until the latest attempt has failed or is overdue.
            loop {
                let (server, mode, result) = match tokio::time::timeout_at(next, running.join_next()).await {
                    Ok(Some(Ok(finished))) => finished,
                    Ok(Some(Err(_))) => break,
                    Ok(None) => break 'asking fallback,
                    Err(_) if next >= deadline => break 'asking fallback,
                    Err(_) => {
                        started.into_iter().for_each(|(server, ..)| self.mark_silent(server));
                        break;
                    }
                };
                match result {
                    Ok(response) => {
                        // A server that needs another mode stays marked, so that the next query switches modes sooner.
                        if mode == Mode::Udp {
                            self.silent.lock().remove(&server);
                        }
                        let is_answer = wire::is_answer(response.response_code);
                        if is_answer && !response.truncation {
                            break 'asking Some(response);
                        }
                        // Another server may have a better response, but a dead one must not delay this response for
                        // long.
                        responded.push(server);
                        fallback = if is_answer { Some(response) } else { fallback.or(Some(response)) };
                        deadline = deadline.min(tokio::time::Instant::now() + 2 * NEXT_ATTEMPT);
                        next = next.min(deadline);
                    }
                    Err(error) => {
                        tracing::debug!(%server, %error, "an upstream name server did not respond");
                        self.mark_silent(server);
                    }
                }
                if started.is_some_and(|(latest, ..)| latest == server) {
                    break;
                }
            }
        };
        let answer = Arc::new(response?);
        self.kept.lock().keep(question, &answer);
        Some(answer)
    }
}

#[cfg(test)]
mod tests;
