//! The random numbers of a guest: SHA-256 over a seed and a counter.
//!
//! Each call gets its own seed from the operating system when it first needs one. That seed is an input of the call, so a
//! shadow or a replay can repeat it without learning anything about other calls. Only tests and simulations use a fixed
//! seed.

use crate::compile::Digest;
use ring::error::Unspecified;
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Determines the random numbers of one call. It is as secret as anything that the call generated.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed([u8; 32]);

impl Seed {
    pub(crate) fn derive(text: &str) -> Self {
        Self(Digest::of(text.as_bytes()).bytes())
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed(..)")
    }
}

struct Sequence {
    seed: Seed,
    drawn: u64,
}

impl Sequence {
    const fn new(seed: Seed) -> Self {
        Self { seed, drawn: 0 }
    }

    fn draw(&mut self) -> [u8; 32] {
        self.drawn += 1;
        Digest::of(&[hex::encode(self.seed.0).as_bytes(), &self.drawn.to_le_bytes()].concat()).bytes()
    }
}

/// The generator of one instance.
pub(crate) struct Random {
    /// Replaces the operating system's seeds, and continues across calls.
    fixed: Option<Sequence>,
    /// The sequence of the current call.
    call: Option<Sequence>,
}

impl Random {
    pub(crate) fn new(fixed: Option<Digest>) -> Self {
        Self { fixed: fixed.map(|digest| Sequence::new(Seed(digest.bytes()))), call: None }
    }

    /// Forgets the seed of the previous call. With `repeated`, the new call gets the numbers of an earlier one.
    pub(crate) fn begin_call(&mut self, repeated: Option<Seed>) {
        self.call = repeated.map(Sequence::new);
    }

    /// The seed of the latest call, if it had its own.
    pub(crate) fn seed(&self) -> Option<Seed> {
        self.call.as_ref().map(|sequence| sequence.seed)
    }

    /// Whether the latest call may have drawn numbers.
    pub(crate) fn was_used(&self) -> bool {
        self.call.as_ref().or(self.fixed.as_ref()).is_some_and(|sequence| sequence.drawn > 0)
    }

    /// Fails if the operating system provides no entropy.
    pub(crate) fn draw(&mut self) -> Result<[u8; 32], Unspecified> {
        if let Some(sequence) = self.call.as_mut().or(self.fixed.as_mut()) {
            return Ok(sequence.draw());
        }

        let seed = Seed(ring::rand::generate::<[u8; 32]>(&SystemRandom::new())?.expose());
        Ok(self.call.insert(Sequence::new(seed)).draw())
    }
}
