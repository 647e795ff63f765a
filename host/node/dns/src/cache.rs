//! A cache of the responses of upstream name servers.

use crate::exchange::Question;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record};
use hickory_proto::serialize::binary::BinEncodable;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// The total size of the cache. A response that does not fit is not cached.
const MAX_BYTES: usize = 2 << 20;
/// The maximum TTL in seconds, as in the `cache` setting of kubeadm's CoreDNS.
const MAX_TTL: u32 = 30;

struct CachedResponse {
    answer: Arc<Message>,
    since: Instant,
    /// The TTL in seconds.
    cache_ttl: u32,
    bytes: usize,
}

impl CachedResponse {
    fn is_fresh(&self) -> bool {
        self.since.elapsed().as_secs() < self.cache_ttl.into()
    }
}

/// Cached responses by question.
#[derive(Default)]
pub(crate) struct ResponseCache {
    kept: HashMap<Question, CachedResponse>,
    bytes: usize,
}

/// Returns for how many seconds a response may be cached.
fn cache_ttl(answer: &Message) -> u32 {
    let cache_ttl = match answer.response_code {
        _ if answer.truncation => None,
        ResponseCode::NoError if !answer.answers.is_empty() => {
            answer.answers.iter().map(|record| record.ttl).min()
        }
        // RFC 2308: the last field of the SOA record is the TTL of negative responses.
        ResponseCode::NoError | ResponseCode::NXDomain => {
            answer.authorities.iter().find_map(|record| match &record.data {
                RData::SOA(soa) => Some(soa.minimum.min(record.ttl)),
                _ => None,
            })
        }
        _ => None,
    };
    cache_ttl.unwrap_or(0).min(MAX_TTL)
}

/// Estimates the memory of a response, including its table entry.
fn size(answer: &Message) -> usize {
    let data = |record: &Record| BinEncodable::to_bytes(&record.data).map_or(0, |bytes| bytes.len());
    let records = answer.all_sections().map(|record| size_of::<Record>() + record.name.len() + data(record));
    512 + records.sum::<usize>()
}

impl ResponseCache {
    /// Returns an unexpired response and its age in seconds.
    pub(crate) fn get(&self, question: &Question) -> Option<(Arc<Message>, u32)> {
        let kept = self.kept.get(question).filter(|kept| kept.is_fresh())?;
        Some((kept.answer.clone(), u32::try_from(kept.since.elapsed().as_secs()).unwrap_or(u32::MAX)))
    }

    /// Caches a response if its TTL is not zero and there is space.
    pub(crate) fn keep(&mut self, question: &Question, answer: &Arc<Message>) {
        let (cache_ttl, bytes) = (cache_ttl(answer), size(answer));
        if cache_ttl == 0 {
            return;
        }
        if self.bytes + bytes > MAX_BYTES {
            self.kept.retain(|_, kept| kept.is_fresh());
            self.bytes = self.kept.values().map(|kept| kept.bytes).sum();
        }
        if self.bytes + bytes <= MAX_BYTES {
            let new = CachedResponse { answer: answer.clone(), since: Instant::now(), cache_ttl, bytes };
            let old = self.kept.insert(question.clone(), new);
            self.bytes = self.bytes + bytes - old.map_or(0, |old| old.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names;
    use hickory_proto::op::OpCode;
    use hickory_proto::rr::rdata::{A, SOA};
    use hickory_proto::rr::{Name, RecordType};

    fn name(text: &str) -> Name {
        names::parse(text).unwrap()
    }

    fn address(ttl: u32) -> Record {
        Record::from_rdata(name("org"), ttl, RData::A(A::new(192, 0, 2, 1)))
    }

    fn answer(code: ResponseCode, answers: Vec<Record>, authority: Vec<Record>) -> Message {
        let mut answer = Message::error_msg(1, OpCode::Query, code);
        answer.add_answers(answers).add_authorities(authority);
        answer
    }

    #[test]
    fn responses_are_cached_for_their_ttl() {
        let soa = |minimum: u32, ttl| {
            let data = SOA::new(name("ns.org"), name("admin.org"), 0, 0, 0, 0, minimum);
            Record::from_rdata(name("org"), ttl, RData::SOA(data))
        };
        assert_eq!(cache_ttl(&answer(ResponseCode::NoError, vec![address(60), address(7)], vec![])), 7);
        assert_eq!(cache_ttl(&answer(ResponseCode::NoError, vec![address(60)], vec![])), MAX_TTL);
        assert_eq!(cache_ttl(&answer(ResponseCode::NXDomain, vec![], vec![soa(9, 60)])), 9);
        assert_eq!(cache_ttl(&answer(ResponseCode::NoError, vec![], vec![soa(60, 8)])), 8);
        assert_eq!(cache_ttl(&answer(ResponseCode::NXDomain, vec![], vec![])), 0);
        assert_eq!(cache_ttl(&answer(ResponseCode::ServFail, vec![], vec![soa(9, 60)])), 0);
        let mut part = answer(ResponseCode::NoError, vec![address(60)], vec![]);
        part.metadata.truncation = true;
        assert_eq!(cache_ttl(&part), 0);
    }

    #[test]
    fn the_cache_size_is_limited() {
        let mut answers = ResponseCache::default();
        let large = Arc::new(answer(ResponseCode::NoError, vec![address(60); 1000], vec![]));
        let question = |n: usize| Question {
            name: name(&format!("{n}.org")),
            kind: RecordType::A,
            unchecked: false,
            dnssec: None,
        };
        for n in [0, 0].into_iter().chain(1..1000) {
            answers.keep(&question(n), &large);
        }
        assert!(answers.get(&question(0)).is_some() && answers.get(&question(999)).is_none());
        assert!(answers.bytes <= MAX_BYTES && answers.bytes == answers.kept.len() * size(&large));
    }
}
