//! Answers of other name servers, while they hold.

use crate::exchange::Question;
use crate::wire::{Code, Message, Record, flag, kind};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// All answers together. What finds no room is asked again.
const MAX_BYTES: usize = 2 << 20;
/// Seconds for which an answer is kept at most, as the `cache` of kubeadm's CoreDNS has it.
const LONGEST: u32 = 30;

struct Kept {
    answer: Arc<Message>,
    since: Instant,
    /// Seconds.
    life: u32,
    bytes: usize,
}

impl Kept {
    fn is_fresh(&self) -> bool {
        self.since.elapsed().as_secs() < self.life.into()
    }
}

/// See the module.
#[derive(Default)]
pub(crate) struct Answers {
    kept: HashMap<Question, Kept>,
    bytes: usize,
}

/// For how many seconds an answer holds.
fn life(answer: &Message) -> u32 {
    let life = match Code::of(answer.flags) {
        _ if answer.flags & flag::TRUNCATED != 0 => None,
        Code::NoError if !answer.answers.is_empty() => answer.answers.iter().map(|record| record.ttl).min(),
        // RFC 2308: the last number of the SOA record says for how long nothing stays nothing.
        Code::NoError | Code::NameError => {
            let authority = answer.authority.iter().find(|record| record.kind == kind::SOA);
            let holds = |record: &Record| {
                let minimum = record.data.last_chunk::<4>().map(|bytes| u32::from_be_bytes(*bytes))?;
                Some(minimum.min(record.ttl))
            };
            authority.and_then(holds)
        }
        _ => None,
    };
    life.unwrap_or(0).min(LONGEST)
}

/// About what an answer takes in memory, with its place in the table.
fn size(answer: &Message) -> usize {
    let all = [&answer.answers, &answer.authority, &answer.additional].into_iter().flatten();
    let records = all.map(|record| size_of::<Record>() + record.name.wire().len() + record.data.len());
    512 + records.sum::<usize>()
}

impl Answers {
    /// An answer that holds, and its age in seconds.
    pub(crate) fn get(&self, question: &Question) -> Option<(Arc<Message>, u32)> {
        let kept = self.kept.get(question).filter(|kept| kept.is_fresh())?;
        Some((kept.answer.clone(), u32::try_from(kept.since.elapsed().as_secs()).unwrap_or(u32::MAX)))
    }

    /// Keeps an answer, if it holds for a while and there is room.
    pub(crate) fn keep(&mut self, question: &Question, answer: &Arc<Message>) {
        let (life, bytes) = (life(answer), size(answer));
        if life == 0 {
            return;
        }
        if self.bytes + bytes > MAX_BYTES {
            self.kept.retain(|_, kept| kept.is_fresh());
            self.bytes = self.kept.values().map(|kept| kept.bytes).sum();
        }
        if self.bytes + bytes <= MAX_BYTES {
            let new = Kept { answer: answer.clone(), since: Instant::now(), life, bytes };
            let old = self.kept.insert(question.clone(), new);
            self.bytes = self.bytes + bytes - old.map_or(0, |old| old.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{IN, Name};

    fn name(text: &str) -> Name {
        Name::parse(text).unwrap()
    }

    fn address(ttl: u32) -> Record {
        Record { name: name("org"), kind: kind::A, class: IN, ttl, data: [192, 0, 2, 1].into() }
    }

    fn answer(code: Code, answers: Vec<Record>, authority: Vec<Record>) -> Message {
        let question = (name("org"), kind::A, IN);
        Message { id: 1, flags: code as u16, question, answers, authority, additional: Vec::new() }
    }

    #[test]
    fn how_long_answers_hold() {
        let soa = |minimum: u32, ttl| {
            let data = [name("ns.org").wire(), &[0; 16], &minimum.to_be_bytes()].concat().into();
            Record { name: name("org"), kind: kind::SOA, class: IN, ttl, data }
        };
        assert_eq!(life(&answer(Code::NoError, vec![address(60), address(7)], vec![])), 7);
        assert_eq!(life(&answer(Code::NoError, vec![address(60)], vec![])), LONGEST);
        assert_eq!(life(&answer(Code::NameError, vec![], vec![soa(9, 60)])), 9);
        assert_eq!(life(&answer(Code::NoError, vec![], vec![soa(60, 8)])), 8);
        assert_eq!(life(&answer(Code::NameError, vec![], vec![])), 0);
        assert_eq!(life(&answer(Code::ServerFailure, vec![], vec![soa(9, 60)])), 0);
        let mut part = answer(Code::NoError, vec![address(60)], vec![]);
        part.flags |= flag::TRUNCATED;
        assert_eq!(life(&part), 0);
    }

    #[test]
    fn there_is_an_end_to_what_is_kept() {
        let mut answers = Answers::default();
        let large = Arc::new(answer(Code::NoError, vec![address(60); 1000], vec![]));
        let question =
            |n: usize| Question { name: name(&format!("{n}.org")), kind: 1, unchecked: false, dnssec: None };
        for n in [0, 0].into_iter().chain(1..1000) {
            answers.keep(&question(n), &large);
        }
        assert!(answers.get(&question(0)).is_some() && answers.get(&question(999)).is_none());
        assert!(answers.bytes <= MAX_BYTES && answers.bytes == answers.kept.len() * size(&large));
    }
}
