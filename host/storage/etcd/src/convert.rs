//! Conversions between the store's types and etcd's, shared by the server and the client.

use crate::wire;
use orlop_store::KeyValue;

/// Converts a revision or count to etcd's signed type.
pub(crate) const fn signed(number: u64) -> i64 {
    number.cast_signed()
}

/// Converts from etcd's signed type. Negative numbers mean the same as 0.
pub(crate) fn unsigned(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}

impl From<KeyValue> for wire::KeyValue {
    fn from(KeyValue { key, value, create_revision, mod_revision, version, lease }: KeyValue) -> Self {
        let [create_revision, mod_revision, version] = [create_revision, mod_revision, version].map(signed);
        Self { key, value, create_revision, mod_revision, version, lease }
    }
}

impl From<wire::KeyValue> for KeyValue {
    fn from(
        wire::KeyValue { key, value, create_revision, mod_revision, version, lease }: wire::KeyValue,
    ) -> Self {
        let [create_revision, mod_revision, version] = [create_revision, mod_revision, version].map(unsigned);
        Self { key, value, create_revision, mod_revision, version, lease }
    }
}

pub(crate) fn all_into<T: Into<U>, U>(all: Vec<T>) -> Vec<U> {
    all.into_iter().map(Into::into).collect()
}
