//! Generates random requests over a few keys and leases, so that the requests conflict.

use crate::{Compare, Detail, Lease, Op, Operand, Range, Relation, Request, Span, Txn};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

fn key() -> impl Strategy<Value = Bytes> {
    select(&["a", "a\0", "b", "c"][..]).prop_map(Bytes::from)
}

fn span() -> impl Strategy<Value = Span> {
    (key(), select(&["", "\0", "b", "d"][..])).prop_map(|(start, end)| Span { start, end: end.into() })
}

fn compare() -> impl Strategy<Value = Compare> {
    let operand = (0..5usize, -1..4i64, key()).prop_map(|(field, n, value)| {
        [
            Operand::Version(n),
            Operand::CreateRevision(n),
            Operand::ModRevision(n),
            Operand::Lease(n),
            Operand::Value(value),
        ][field]
            .clone()
    });
    prop_oneof![
        (key(), 0..3u64).prop_map(|(key, revision)| Compare::ModRevision { key, revision }),
        (span(), select(&Relation::ALL[..]), operand).prop_map(|(span, relation, operand)| Compare::Field {
            span,
            relation,
            operand
        }),
    ]
}

fn txn(op: BoxedStrategy<Op>) -> impl Strategy<Value = Txn> {
    (vec(compare(), 0..2), vec(op.clone(), 0..4), vec(op, 0..3))
        .prop_map(|(compares, success, failure)| Txn { compares, success, failure })
}

fn op() -> BoxedStrategy<Op> {
    let detail = || select(&[Detail::Values, Detail::Keys, Detail::Count][..]);
    let plain = prop_oneof![
        3 => (key(), key()).prop_map(|(key, value)| Op::Put { key, value }),
        1 => key().prop_map(|key| Op::Delete { key }),
        1 => key().prop_map(|key| Op::Get { key }),
        1 => (key(), option::of(key()), option::of(0..3i64)).prop_map(|(key, value, lease)| Op::Amend { key, value, lease }),
        1 => (span(), detail()).prop_map(|(span, detail)| Op::DeleteRange { span, detail }),
        2 => (span(), 0..4u64, 0..3usize, detail()).prop_map(|(span, revision, limit, detail)| Op::Range(Range { revision, limit, detail, ..span.into() })),
    ];
    plain.prop_recursive(2, 8, 2, |inner| txn(inner).prop_map(Op::Txn)).boxed()
}

pub(crate) fn request() -> impl Strategy<Value = Request> {
    prop_oneof![
        9 => txn(op()).prop_map(Request::Txn),
        1 => (0..9u64).prop_map(|revision| Request::Compact { revision }),
        2 => (1..3i64, 0..2u64).prop_map(|(id, nonce)| Request::Grant(Lease { id, ttl: 5, nonce })),
        1 => (1..3i64, option::of(0..2u64)).prop_map(|(id, nonce)| Request::Revoke { id, nonce }),
    ]
}
