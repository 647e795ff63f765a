//! Who holds one address. Pure.
//!
//! The holder says so twice a second. Who has not heard it three times asks for the address, and takes it where nobody
//! answers. Each machine has a rank for each address: the best one asks first, goes on where two ask at once, and stays where
//! two hold it.
//! A holder that gives the address up asks for it: who hears that does not wait for its silence.

use super::packet::{Asker, Hardware, Heard, Kind};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::time::{Duration, Instant};

const BEAT: Duration = Duration::from_millis(500);
const SILENCE: Duration = Duration::from_millis(1500);
/// How long an answer is waited for, and how much later the worst rank asks than the best.
const ANSWER: Duration = Duration::from_millis(250);
/// Who answers so often in a row without a beat is none of ours. The kernel of a holder that was killed does it for a while.
const STRANGER: u32 = 8;

/// What to do on the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Probe,
    Take,
    Beat,
    Answer(Asker),
    Yield,
    Complain(Hardware),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Waiting,
    Probing,
    Holding,
}

pub(super) struct Election {
    address: IpAddr,
    rank: u32,
    role: Role,
    next: Instant,
    /// Answers to probes since the last beat of another.
    answers: u32,
    /// Who beat last.
    holder: Option<Hardware>,
}

fn rank(address: IpAddr, machine: Hardware) -> u32 {
    let digest = Sha256::new().chain_update(address.to_string()).chain_update(machine).finalize();
    digest.first_chunk().copied().map_or(0, u32::from_be_bytes)
}

impl Election {
    pub(super) fn new(address: IpAddr, own: Hardware, now: Instant) -> Self {
        let mut this = Self {
            address,
            rank: rank(address, own),
            role: Role::Waiting,
            next: now,
            answers: 0,
            holder: None,
        };
        this.wait(now);
        this
    }

    pub(super) fn holds(&self) -> bool {
        self.role == Role::Holding
    }

    fn wait(&mut self, until: Instant) {
        (self.role, self.next) =
            (Role::Waiting, until + ANSWER.mul_f64(f64::from(self.rank) / f64::from(u32::MAX)));
    }

    pub(super) fn tick(&mut self, now: Instant) -> Option<Step> {
        let (role, pause, step) = match self.role {
            _ if now < self.next => return None,
            Role::Waiting => (Role::Probing, ANSWER, Step::Probe),
            Role::Probing => (Role::Holding, BEAT, Step::Take),
            Role::Holding => (Role::Holding, BEAT, Step::Beat),
        };
        (self.role, self.next) = (role, now + pause);
        Some(step)
    }

    pub(super) fn hear(&mut self, heard: &Heard, now: Instant) -> Option<Step> {
        match (heard.kind, self.role) {
            (Kind::Question(from), Role::Holding) => Some(Step::Answer((from, heard.by))),
            (Kind::Beat, Role::Holding) if self.rank <= rank(self.address, heard.by) => {
                // The neighbours believe who spoke last.
                self.next = now;
                None
            }
            (Kind::Question(from), Role::Waiting)
                if from.is_unspecified() && self.holder == Some(heard.by) =>
            {
                self.holder = None;
                self.wait(now);
                None
            }
            (Kind::Question(from), role)
                if from.is_unspecified() && rank(self.address, heard.by) < self.rank =>
            {
                if role == Role::Probing || self.next < now + ANSWER * 2 {
                    self.wait(now + ANSWER * 2);
                }
                None
            }
            (Kind::Beat, role) => {
                (self.answers, self.holder) = (0, Some(heard.by));
                self.wait(now + SILENCE);
                (role == Role::Holding).then_some(Step::Yield)
            }
            (Kind::Answer, Role::Probing) => {
                self.answers = self.answers.saturating_add(1);
                self.wait(now + if self.answers < STRANGER { ANSWER } else { SILENCE * 4 });
                (self.answers == STRANGER).then_some(Step::Complain(heard.by))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// Runs machines on one link for so many twentieths of a second; returns the holders.
    fn run(machines: &mut [(Hardware, Election)], now: &mut Instant, ticks: u32) -> Vec<usize> {
        for _ in 0..ticks {
            *now += Duration::from_millis(50);
            let beats = machines
                .iter_mut()
                .filter_map(|(by, e)| matches!(e.tick(*now), Some(Step::Take | Step::Beat)).then_some(*by));
            for by in beats.collect::<Vec<_>>() {
                let heard = Heard { address: ADDRESS, by, kind: Kind::Beat };
                machines.iter_mut().filter(|(own, _)| *own != by).for_each(|(_, e)| _ = e.hear(&heard, *now));
            }
        }
        (0..machines.len()).filter(|at| machines[*at].1.holds()).collect()
    }

    #[test]
    fn an_address_that_is_given_up_is_taken_at_once() {
        let mut now = Instant::now();
        let mut machines: Vec<_> = (0..3).map(|n| ([n; 6], Election::new(ADDRESS, [n; 6], now))).collect();
        let holder = run(&mut machines, &mut now, 60)[0];
        let (by, _) = machines.remove(holder);
        let kind = Kind::Question(std::net::Ipv4Addr::UNSPECIFIED.into());
        machines.iter_mut().for_each(|(_, e)| _ = e.hear(&Heard { address: ADDRESS, by, kind }, now));
        assert_eq!(run(&mut machines, &mut now, 12).len(), 1);
    }

    #[test]
    fn of_those_that_ask_at_once_one_takes_it() {
        let (now, kind) = (Instant::now(), Kind::Question(std::net::Ipv4Addr::UNSPECIFIED.into()));
        let mut machines: Vec<_> = (0..5).map(|n| ([n; 6], Election::new(ADDRESS, [n; 6], now))).collect();
        let now = now + ANSWER;
        assert!(machines.iter_mut().all(|(_, e)| e.tick(now) == Some(Step::Probe)));
        for by in (0..5).map(|n| [n; 6]) {
            let others = machines.iter_mut().filter(|(own, _)| *own != by);
            others.for_each(|(_, e)| _ = e.hear(&Heard { address: ADDRESS, by, kind }, now));
        }
        assert_eq!(
            machines.iter_mut().filter_map(|(_, e)| e.tick(now + ANSWER)).collect::<Vec<_>>(),
            [Step::Take]
        );
        // Where that one has died meanwhile, another goes on.
        machines.retain(|(_, e)| !e.holds());
        assert_eq!(run(&mut machines, &mut (now + ANSWER), 20).len(), 1);
    }

    #[test]
    fn one_holds_after_a_split_and_after_each_death() {
        let mut now = Instant::now();
        let mut machines: Vec<_> = (0..40).map(|n| ([n; 6], Election::new(ADDRESS, [n; 6], now))).collect();
        for half in machines.chunks_mut(20) {
            assert_eq!(run(half, &mut now, 20).len(), 1);
        }
        while !machines.is_empty() {
            let holders = run(&mut machines, &mut now, 42);
            assert_eq!(holders.len(), 1);
            assert_eq!(run(&mut machines, &mut now, 100), holders, "it stays");
            machines.remove(holders[0]);
        }
    }
}
