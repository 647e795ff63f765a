//! Tests of whole expressions: results, error messages and costs.

use crate::{
    Activation, Authorizer, Check, Decision, Decl, Env, Failure, MAX_LEVELS, Program, Subject, Type, Value,
    Variable,
};
use serde_json::{Value as Json, json};

mod costs;
mod devices;
mod dynamic;
mod errors;
mod libraries;

/// Declares `self` with the schema, and `any` without one.
fn env(schema: &Json) -> Env {
    let decl = Decl::of_schema(schema, "selfType", false).unwrap();
    let any = Decl::plain(Type::Dyn);
    Env::new(vec![Variable { name: "self", decl }, Variable { name: "any", decl: any }])
}

fn compile(schema: &Json, source: &str) -> Program {
    env(schema).compile(source).unwrap_or_else(|issues| panic!("{source}\n{issues}"))
}

fn run(schema: &Json, data: &Json, source: &str) -> Result<Json, String> {
    let env = env(schema);
    let program = env.compile(source).unwrap_or_else(|issues| panic!("{source}\n{issues}"));
    let decl = &env.variables.first().unwrap().decl;
    let values =
        vec![Some(Value::of_json(data, Some(decl)).unwrap()), Some(Value::of_json(data, None).unwrap())];
    let (value, _) = Activation::new(values).run(&program, 1_000_000);
    value.and_then(|value| value.to_json()).map_err(|failure| failure.to_string())
}

/// Evaluates an expression that uses no variables.
fn plain(source: &str) -> Result<Json, String> {
    run(&json!({"type": "object"}), &json!({}), source)
}

#[track_caller]
fn is_true(sources: &[&str]) {
    for source in sources {
        assert_eq!(plain(source), Ok(json!(true)), "{source}");
    }
}

#[track_caller]
fn fails(cases: &[(&str, &str)]) {
    for (source, reason) in cases {
        assert_eq!(plain(source), Err((*reason).to_owned()), "{source}");
    }
}

#[test]
fn numbers_do_not_wrap() {
    is_true(&[
        "1 + 2 * 3 - 4 / 2 == 5",
        "-7 % 3 == -1 && -(-3) == 3 && !!true",
        "1.5 * 2.0 == 3.0 && 1u + 2u == 3u && 0x1F == 31",
        "-9223372036854775808 < 0",
        "dyn(1) == 1.0 && dyn(1u) == 1 && 2 > 1.5 && dyn(3) in [1.0, 3.0]",
        "int(2.9) == 2 && int('-3') == -3 && uint(3) == 3u && double('1.5') == 1.5",
        "string(1.0) == '1' && string(1e6) == '1e+06' && string(0.25) == '0.25'",
        "1e3 == 1000.0 && .5 == 0.5",
    ]);
    fails(&[
        ("9223372036854775807 + 1", "integer overflow"),
        ("-(-9223372036854775807 - 1)", "integer overflow"),
        ("1u - 2u", "unsigned integer overflow"),
        ("1 / 0", "division by zero"),
        ("1 % 0", "modulus by zero"),
        ("uint(-1)", "unsigned integer overflow"),
        ("int('x')", "type conversion error from 'string' to 'int'"),
        ("int(1e30)", "integer overflow"),
    ]);
}

#[test]
fn a_decisive_operand_hides_an_error_in_the_other() {
    is_true(&[
        "1 / 0 > 0 || true",
        "!(1 / 0 > 0 && false)",
        "[1, 0].exists(x, 1 / x == 1)",
        "![1, 0].all(x, 1 / x == 2)",
        "true ? true : 1 / 0 > 0",
    ]);
    fails(&[
        ("1 / 0 > 0 || false", "division by zero"),
        ("[1, 0].all(x, 1 / x == 1)", "division by zero"),
        ("[0].exists_one(x, 1 / x == 1)", "division by zero"),
    ]);
}

#[test]
fn macros_iterate_over_lists_and_maps() {
    is_true(&[
        "[1, 2, 3].map(x, x * 2) == [2, 4, 6]",
        "[1, 2, 3].map(x, x > 1, x * 2) == [4, 6]",
        "[1, 2, 3].filter(x, x % 2 == 1) == [1, 3]",
        "{'a': 1, 'b': 2}.all(k, k in ['a', 'b'])",
        "[1, 2, 2].exists_one(x, x == 1) && ![1, 2, 2].existsOne(x, x == 2)",
        "[5, 6].all(i, v, v == i + 5)",
        "{'a': 1}.exists(k, v, k == 'a' && v == 1)",
        "[5, 6].transformList(i, v, i * v) == [0, 6]",
        "{'a': 1, 'b': 2}.transformMap(k, v, v > 1, v * 2) == {'b': 4}",
        "{'a': 'x'}.transformMapEntry(k, v, {v: k}) == {'x': 'a'}",
        "[[1, 2], [3]].map(l, l.map(x, x + l.size())) == [[3, 4], [4]]",
        "[3, 1, 2].sortBy(x, -x) == [3, 2, 1]",
        "has({'a': 1}.a) && !has({'a': 1}.b)",
        "[].all(x, false) && ![].exists(x, true)",
    ]);
    fails(&[("{'a': 1, 'b': 1}.transformMapEntry(k, v, {v: k})", "insert failed: key 1 already exists")]);
}

#[test]
fn optionals_propagate_absence() {
    is_true(&[
        "optional.of(1).value() == 1 && !optional.none().hasValue()",
        "{'a': {'b': 1}}.?a.?b == optional.of(1) && !{'a': {'b': 1}}.?x.?b.hasValue()",
        "{'a': {'b': 1}}.?a.b.orValue(2) == 1",
        "[1, 2][?5].orValue(7) == 7 && [1, 2][?1].value() == 2",
        "optional.none().or(optional.of(3)).value() == 3",
        "optional.of(2).optMap(x, x * 2).value() == 4",
        "optional.of({'a': 1}).optFlatMap(m, m.?b).orValue(5) == 5",
        "[?optional.of(1), ?optional.none(), 2] == [1, 2]",
        "{?'a': optional.none(), 'b': 1} == {'b': 1}",
        "optional.ofNonZeroValue('') == optional.none()",
        "[1, 2].first().value() == 1 && [1, 2].last().value() == 2 && ![].first().hasValue()",
        "[optional.of(1), optional.none()].unwrapOpt() == [1]",
    ]);
    fails(&[("optional.none().value()", "optional.none() dereference")]);
}

#[test]
fn literals_are_read_with_their_escapes() {
    is_true(&[
        r#""a\tb\x41\u00e9\101" == 'a\tbAéA'"#,
        r#"r"\d" == '\\d' && '''a "b" c''' == 'a "b" c'"#,
        r#"b"\xff\000".size() == 2 && b"é".size() == 2"#,
        "'日本'.size() == 2 && bytes('日本').size() == 6",
        "// a remark\n1 == 1 // and another one",
    ]);
}

#[test]
fn timestamp_and_duration_arithmetic() {
    is_true(&[
        "timestamp('2024-02-29T12:30:00Z') + duration('24h') == timestamp('2024-03-01T12:30:00Z')",
        "timestamp('2024-02-29T12:30:00Z') - timestamp('2024-02-29T12:00:00Z') == duration('30m')",
        "timestamp('2024-02-29T12:30:00Z').getMonth() == 1",
        "timestamp('2024-02-29T12:30:00Z').getDate() == 29",
        "timestamp('2024-02-29T12:30:00Z').getDayOfYear() == 59",
        "timestamp('2024-02-29T12:30:00Z').getDayOfWeek() == 4",
        "timestamp('2024-02-29T23:30:00Z').getDate('+01:00') == 1",
        "timestamp('2024-02-29T12:30:00Z').getHours('-02:30') == 10",
        "duration('90m').getHours() == 1 && duration('90m').getMinutes() == 90",
        "string(duration('1m1.5s')) == '61.5s'",
        "string(timestamp('2024-02-29T14:30:00+02:00')) == '2024-02-29T12:30:00Z'",
        "int(timestamp('1970-01-01T00:01:00Z')) == 60",
        "type(timestamp('1970-01-01T00:01:00Z')) == google.protobuf.Timestamp",
    ]);
    fails(&[("timestamp('9999-12-31T23:59:59Z') + duration('1s')", "timestamp overflow")]);
}

#[test]
fn schemas_determine_the_types_of_json() {
    let schema = json!({"type": "object", "properties": {
        "ratio": {"type": "number"},
        "data": {"type": "string", "format": "byte"},
        "at": {"type": "string", "format": "date-time"},
        "ttl": {"type": "string", "format": "duration"},
        "port": {"x-kubernetes-int-or-string": true},
        "namespace": {"type": "string"},
        "a-b": {"type": "string"},
        "none": {"type": "string", "nullable": true},
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "old": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "items":
            {"type": "object", "properties": {"name": {"type": "string"}, "n": {"type": "integer"}}}},
    }});
    let data = json!({"ratio": 1, "data": "aGk=", "at": "2024-01-01T00:00:00Z", "ttl": "1h", "port": "http",
        "namespace": "x", "a-b": "c", "none": null, "set": ["a", "b"], "old": ["b", "a"],
        "map": [{"name": "x", "n": 1}, {"name": "y", "n": 2}], "extra": 5});
    for source in [
        "self.ratio / 2.0 == 0.5",
        "self.data == b'hi' && self.at.getFullYear() == 2024 && self.ttl == duration('60m')",
        "type(self.port) == string && self.port == 'http'",
        "self.__namespace__ == 'x' && self.namespace == 'x' && self.a__dash__b == 'c'",
        "!has(self.none)",
        "self.set == self.old && self.set + ['a', 'c'] == ['a', 'b', 'c']",
        "(self.map + self.map).size() == 2 && self.map == self.map.reverse()",
        "self.map.all(m, m.n > 0) && self.map.exists(m, m.name == 'y')",
        "any.extra == 5 && any['a-b'] == 'c' && any.none == null && has(any.none)",
    ] {
        assert_eq!(run(&schema, &data, source), Ok(json!(true)), "{source}");
    }
    let missing = run(&schema, &json!({}), "self.ratio == 1.0").unwrap_err();
    assert_eq!(missing, "no such key: ratio");
    let wrong = run(&schema, &json!({"port": 80}), "self.port.startsWith('h')").unwrap_err();
    assert_eq!(wrong, "no such overload");
}

#[test]
fn composed_variables_are_run_once_and_only_when_needed() {
    let mut env = Env::new(vec![Variable { name: "n", decl: Decl::plain(Type::Int) }]).composing();
    let mut programs = Vec::new();
    for (name, source) in
        [("double", "n * 2"), ("broken", "1 / 0"), ("sum", "[1, 2].map(x, x + variables.double)")]
    {
        let program = env.compile(source).unwrap();
        env.compose(name, program.output().clone());
        programs.push(program);
    }
    let run = |source: &str| {
        let program = env.compile(source).unwrap();
        let mut activation = Activation::new(vec![Some(Value::Int(5))]);
        programs.iter().for_each(|program| activation.compose(program));
        let (value, cost) = activation.run(&program, 1000);
        (value.and_then(|value| value.to_json()).map_err(|f| f.to_string()), cost)
    };
    assert_eq!(run("[7].map(x, variables.sum[1] + x)").0, Ok(json!([19])));
    assert_eq!(run("false && variables.broken == 1").0, Ok(json!(false)));
    assert_eq!(
        run("variables.broken").0,
        Err("composited variable \"broken\" fails to evaluate: division by zero".to_owned())
    );
    let (once, twice) =
        (run("variables.sum == [0]").1, run("variables.sum == [0] || variables.sum == [1]").1);
    assert!(twice < once + 20, "{once}, then {twice}");
    assert!(env.compile("variables.later").unwrap_err().to_string().contains("undefined field 'later'"));
}

struct Told(std::sync::Mutex<Vec<Check>>);

impl Authorizer for Told {
    fn authorize(&self, check: &Check) -> Decision {
        self.0.lock().unwrap().push(check.clone());
        Decision { allowed: check.verb == "get", reason: "so be it".to_owned(), error: None }
    }
}

#[test]
fn the_host_authorizes() {
    let env = Env::new(vec![Variable { name: "authorizer", decl: Decl::plain(Type::AUTHORIZER) }]);
    let source = "authorizer.serviceAccount('ns', 'sa').group('apps').resource('deployments').namespace('x')\
        .check('get').allowed() && authorizer.path('/healthz').check('put').reason() == 'so be it'";
    let program = env.compile(source).unwrap();
    let told = Told(std::sync::Mutex::default());
    let (value, cost) = Activation::new(vec![Some(Value::authorizer(&told))]).run(&program, 1_000_000);
    assert!(matches!(value, Ok(Value::Bool(true))) && cost > 700_000, "{value:?} for {cost}");
    let subject = Subject::ServiceAccount { namespace: "ns".to_owned(), name: "sa".to_owned() };
    let told = told.0.into_inner().unwrap();
    let first = told.first().unwrap();
    assert_eq!(
        (&first.subject, &*first.group, &*first.resource, &*first.namespace),
        (&subject, "apps", "deployments", "x")
    );
    assert_eq!(told.last().unwrap().path.as_deref(), Some("/healthz"));
}

#[test]
fn excessive_nesting_is_rejected() {
    let max_size = usize::from(MAX_LEVELS);
    for source in
        ["(".repeat(5000), "[".repeat(5000), vec!["1"; 5000].join(" + "), format!("any{}", ".a".repeat(5000))]
    {
        let reason = env(&json!({"type": "object"})).compile(&source).unwrap_err().to_string();
        assert!(
            reason.contains("recursion limit exceeded"),
            "{}",
            reason.chars().take(200).collect::<String>()
        );
    }
    // An expression at the depth limit can also be evaluated.
    assert_eq!(plain(&vec!["1"; max_size].join(" + ")), Ok(json!(max_size)));
    assert_eq!(plain(&vec!["true"; 5000].join(" && ")), Ok(json!(true)));
    let failure = Failure::TooExpensive.to_string();
    let endless = "[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]";
    let source = format!(
        "{endless}{}",
        (0..7).map(|i| format!(".map(x{i}, {endless}")).collect::<String>() + &")".repeat(7)
    );
    assert_eq!(plain(&source), Err(failure.clone()));
    assert_eq!(
        plain("'a'.replace('', 'aaaaaaaaaa').size() > 5 && lists.range(100000000).size() > 0"),
        Err(failure)
    );
}
