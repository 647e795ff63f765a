//! Size limits for transactions.

use crate::api::{Compare, Op, Operand, StoreError, Txn};

/// Maximum key length, in bytes. An escaped key and its revision must fit the storage engine's limit.
pub const MAX_KEY: usize = 16 * 1024;

/// Maximum transaction size, in bytes. etcd's default request limit is 1.5 MiB; this leaves space for an object of that
/// size and its compares.
pub const MAX_TXN: usize = 2 * 1024 * 1024;

/// Maximum number of operations in a transaction, including compares.
pub const MAX_OPS: usize = 4096;

/// Maximum nesting depth of transactions, including the outermost.
pub const MAX_DEPTH: usize = 16;

/// The measured size of a transaction.
#[derive(Default)]
pub(crate) struct Weight {
    pub(crate) steps: usize,
    pub(crate) bytes: usize,
    depth: usize,
    longest_key: usize,
    lacks_key: bool,
}

impl Weight {
    fn step(&mut self, start: &[u8], end: &[u8], value: &[u8]) {
        self.steps += 1;
        self.bytes += start.len() + end.len() + value.len();
        self.longest_key = self.longest_key.max(start.len()).max(end.len());
        self.lacks_key |= start.is_empty() && end.is_empty();
    }

    fn add(&mut self, txn: &Txn, depth: usize) {
        self.depth = self.depth.max(depth);
        for compare in &txn.compares {
            match compare {
                Compare::ModRevision { key, .. } => self.step(key, &[], &[]),
                Compare::Field { span, operand: Operand::Value(value), .. } => {
                    self.step(&span.start, &span.end, value)
                }
                Compare::Field { span, .. } => self.step(&span.start, &span.end, &[]),
            }
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Put { key, value } | Op::Amend { key, value: Some(value), .. } => {
                    self.step(key, &[], value)
                }
                Op::Delete { key } | Op::Get { key } | Op::Amend { key, .. } => self.step(key, &[], &[]),
                Op::DeleteRange { span, .. } => self.step(&span.start, &span.end, &[]),
                Op::Range(range) => self.step(&range.start, &range.end, &[]),
                Op::Txn(inner) => {
                    self.steps += 1;
                    self.add(inner, depth + 1);
                }
            }
        }
    }
}

pub(crate) fn weigh(txn: &Txn) -> Weight {
    let mut weight = Weight::default();
    weight.add(txn, 1);
    weight
}

/// Validates a transaction before it is proposed. A valid transaction can be applied on every member.
///
/// # Errors
/// [`StoreError::Invalid`]
pub fn validate(txn: &Txn) -> Result<(), StoreError> {
    let message = match weigh(txn) {
        Weight { lacks_key: true, .. } => "etcdserver: key is not provided".to_owned(),
        Weight { longest_key, .. } if longest_key > MAX_KEY => {
            format!("the key has {longest_key} bytes, more than {MAX_KEY}")
        }
        Weight { steps, depth, .. } if steps > MAX_OPS || depth > MAX_DEPTH => {
            "etcdserver: too many operations in txn request".to_owned()
        }
        Weight { bytes, .. } if bytes > MAX_TXN => "etcdserver: request is too large".to_owned(),
        _ => return Ok(()),
    };
    Err(StoreError::Invalid { message })
}
