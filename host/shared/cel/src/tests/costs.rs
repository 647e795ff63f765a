//! Tests of cost estimates, which decide what rules a CRD may have, and of runtime costs.

use super::{compile, env};
use crate::{Activation, Value};
use serde_json::{Value as Json, json};

#[track_caller]
fn costs(schema: &Json, source: &str, wanted: u64) {
    assert_eq!(compile(schema, source).estimate(), wanted, "{source}");
}

#[test]
fn bounds_of_a_schema_bound_its_rules() {
    let schema = json!({"type": "object", "properties": {
        "n": {"type": "integer"},
        "short": {"type": "string", "maxLength": 10},
        "long": {"type": "string"},
        "list": {"type": "array", "maxItems": 10, "items": {"type": "string", "maxLength": 10}},
        "open": {"type": "array", "items": {"type": "integer"}},
        "map": {"type": "object", "maxProperties": 5, "additionalProperties": {"type": "integer"}},
    }});
    costs(&schema, "true", 0);
    costs(&schema, "self.n > 5", 3);
    costs(&schema, "has(self.n)", 1);
    // 4 bytes for each character, a tenth for each of them.
    costs(&schema, "self.short == self.short", 4 + 4);
    costs(&schema, "self.short.startsWith('abc')", 2 + 1);
    costs(&schema, "self.short.matches('^[a-z]+$')", 2 + 5 * 2);
    costs(&schema, "self.list.all(x, x == 'abc')", 2 + 1 + 10 * (3 + 2));
    costs(&schema, "self.list.exists(x, true)", 2 + 1 + 10 * 4);
    costs(&schema, "self.map.all(k, self.map[k] > 1)", 2 + 1 + 5 * (3 + 5));
    // A list without a bound is still limited by the request size.
    costs(&schema, "self.open.all(x, x > 1)", 2 + 1 + 1_572_863 * (3 + 2));
    costs(&schema, "self.long == 'abc'", 2 + 1);
    assert!(compile(&schema, "self.open.all(x, self.open.all(y, x == y))").estimate() > 1_000_000_000_000);
    costs(&schema, "[1, 2].map(x, x * 2) == [2, 4]", 10 + 11 + 2 * (12 + 2) + 10 + 1);
}

#[test]
fn an_evaluation_costs_no_more_than_was_estimated() {
    let schema = json!({"type": "object", "properties": {
        "list": {"type": "array", "maxItems": 3, "items": {"type": "string", "maxLength": 4}}}});
    let data = json!({"list": ["aaaa", "bbbb", "cccc"]});
    for source in [
        "self.list.all(x, x.startsWith('a') || x.size() > 3)",
        "self.list.map(x, x + x).exists(x, x.matches('c+'))",
        "self.list.filter(x, x != 'a').size() == 3 && self.list.join('-').split('-').size() == 3",
        "self.list.exists_one(x, x == 'aaaa') && 'a' in self.list || self.list[1].contains('b')",
        "self.list.transformMap(i, x, x.size()).all(k, k < 3)",
    ] {
        let env = env(&schema);
        let program = env.compile(source).unwrap();
        let decl = &env.variables.first().unwrap().decl;
        let values = vec![Some(Value::of_json(&data, Some(decl)).unwrap()), None];
        let (value, cost) = Activation::new(values).run(&program, 1_000_000);
        assert!(
            value.is_ok() && cost > 5 && cost <= program.estimate(),
            "{source}: {cost} of {}",
            program.estimate()
        );
    }
}

#[test]
fn values_without_a_path_are_as_large_as_self() {
    let names = json!({"type": "array", "maxItems": 200, "items": {"type": "string", "maxLength": 60}});
    let schema = json!({"type": "object", "properties": {"names": names, "more": names,
        "inner": {"type": "object", "properties": {"names": names}},
        "open": {"type": "array", "items": {"type": "string"}}}});
    // An object has the size 0, so `contains` is free.
    costs(&schema, "(has(self.names) ? self.names : []).all(n, !n.contains('@'))", 11 + 1 + 200 * 5);
    for source in [
        "(self.names + self.more).all(n, n.matches('^[a-z]+$'))",
        "self.names.filter(n, n != '').all(n, n.lowerAscii().contains('x'))",
        "self.names.all(n, n.split('.').all(part, part.matches('^[a-z]+$')))",
        "(has(self.inner) ? self.inner : self.inner).names.all(n, n.contains('x'))",
        "(has(self.names) ? self.names : self.more)[0].contains('x')",
    ] {
        assert!(compile(&schema, source).estimate() < 1_000_000, "{source}");
    }
    let nested = "(has(self.open) ? self.open : []).all(a, self.open.all(b, a != b))";
    assert!(compile(&schema, nested).estimate() > 1_000_000_000);
}
