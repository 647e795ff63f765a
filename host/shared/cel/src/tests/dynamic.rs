//! Values whose types are only known at run time, as in admission policies. The results are kube-apiserver 1.34's.

use super::*;

/// Evaluates an expression with these `variables`, and `object` without a schema.
fn evaluate(variables: &[(&str, &str)], source: &str) -> Result<Json, String> {
    let object = json!({"none": null, "text": "b", "map": {"a": "b"}, "list": [1]});
    let mut env = Env::new(vec![Variable { name: "object", decl: Decl::plain(Type::Dyn) }]).composing();
    let mut programs = Vec::new();
    for (name, source) in variables {
        let program = env.compile(source).unwrap();
        env.compose(name, program.output().clone());
        programs.push(program);
    }
    let program = env.compile(source).unwrap_or_else(|issues| panic!("{source}\n{issues}"));

    let mut activation = Activation::new(vec![Some(Value::of_json(&object, None).unwrap())]);
    programs.iter().for_each(|program| activation.compose(program));
    let (value, _) = activation.run(&program, 1_000_000);
    value.and_then(|value| value.to_json()).map_err(|failure| failure.to_string())
}

#[test]
fn optional_syntax_accepts_plain_values() {
    for (source, expected) in [
        ("object.map.orValue({})", json!({"a": "b"})),
        ("object.none.orValue(1)", json!(null)),
        ("dyn(object.text.or(optional.of('c')))", json!("b")),
        ("object.none.?metadata.?labels.orValue(1)", json!(1)),
        ("object.none[?'a'].orValue(1)", json!(1)),
        ("object.?map.a.b.orValue(1)", json!(1)),
        ("has(object.none.a) || has(object.text.a)", json!(false)),
    ] {
        assert_eq!(evaluate(&[], source), Ok(expected), "{source}");
    }
}

#[test]
fn literals_follow_cel_go() {
    assert_eq!(evaluate(&[], "object.missing in []"), Ok(json!(false)));
    assert_eq!(evaluate(&[], "{'a': 1, 'a': 2}.size()"), Ok(json!(1)));
}

#[test]
fn errors_name_the_key_or_the_types() {
    for (source, expected) in [
        ("object.missing.orValue(1)", "no such key: missing"),
        ("object.none.spec", "no such key: spec"),
        ("object.text[0]", "no such key: 0"),
        ("has(object.list.a)", "unsupported index type 'string' in list"),
        ("object.list[?1.5]", "unsupported index value 1.5 in list"),
        ("object.none.all(x, true)", "got 'types.Null', expected iterable type"),
        ("object.text.exists(k, v, true)", "unsupported comprehension range type: types.String"),
        ("object.map.hasValue()", "no such overload: hasValue(map)"),
        ("object.text.optMap(x, x)", "no such overload: hasValue(string)"),
        ("object.none.split(':')", "no such overload: split(null_type, string)"),
        ("string(object.map)", "no such overload: string(map)"),
        ("size(object.none)", "no such overload: size"),
        ("object.none + [1]", "no such overload: _+_"),
        ("object.text + [1]", "no such overload"),
        ("object.none.startsWith('a')", "no such overload"),
    ] {
        assert_eq!(evaluate(&[], source), Err(expected.to_owned()), "{source}");
    }
}

#[test]
fn variables_are_typed_loosely_and_named_in_errors() {
    let variables = [("maybe", "object.?map"), ("one", "1"), ("a", "object.missing"), ("b", "variables.a")];
    assert_eq!(evaluate(&variables, "variables.maybe == 1"), Ok(json!(false)));
    assert_eq!(evaluate(&variables, "variables.?one.orValue(2)"), Ok(json!(1)));
    assert_eq!(
        evaluate(&variables, "variables.b").unwrap_err(),
        "composited variable \"b\" fails to evaluate: composited variable \"a\" fails to evaluate: no such key: missing"
    );
}
