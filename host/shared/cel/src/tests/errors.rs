//! Tests of compile errors.

use super::env;
use serde_json::json;

fn told(source: &str) -> String {
    let schema = json!({"type": "object", "properties": {"replicas": {"type": "integer"}, "name": {"type": "string"}}});
    env(&schema).compile(source).map(|program| program.output().to_string()).unwrap_err().to_string()
}

#[test]
fn an_error_points_to_its_position() {
    assert_eq!(
        told("self.replicas > 'x'"),
        "ERROR: <input>:1:15: found no matching overload for '_>_' applied to '(int, string)'\n \
         | self.replicas > 'x'\n | ..............^"
    );
    assert_eq!(
        told("true &&\n  self.x == 1"),
        "ERROR: <input>:2:7: undefined field 'x'\n |   self.x == 1\n | ......^"
    );
    assert_eq!(
        told("'é' + foo"),
        "ERROR: <input>:1:7: undeclared reference to 'foo' (in container '')\n | 'é' + foo\n | .．....^"
    );
}

#[test]
fn error_messages_match_upstream() {
    for (source, reason) in [
        (
            "1 +",
            "Syntax error: mismatched input '<EOF>' expecting {'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}",
        ),
        ("1 2", "Syntax error: extraneous input '2' expecting <EOF>"),
        ("1 + $", "Syntax error: token recognition error at: '$'"),
        ("(1", "Syntax error: missing ')' at '<EOF>'"),
        ("{'a'}", "Syntax error: mismatched input '}' expecting ':'"),
        ("let", "reserved identifier: let"),
        ("99999999999999999999", "invalid int literal"),
        ("has(self)", "invalid argument to has() macro"),
        ("[1].map(1, 2)", "argument is not an identifier"),
        ("[1].all(x.y, true)", "argument must be a simple name"),
        ("self.name.size", "type 'string' does not support field selection"),
        ("[1, 'a']", "expected type 'int' but found 'string'"),
        ("1 && true", "expected type 'bool' but found 'int'"),
        (
            "self.replicas.all(x, true)",
            "expression of type 'int' cannot be range of a comprehension (must be list, map, or dynamic)",
        ),
        ("self.name.startsWith(1)", "found no matching overload for 'startsWith' applied to 'string.(int)'"),
        ("duration('x') == duration('1s')", "invalid duration argument"),
        ("timestamp('x') == timestamp('y')", "invalid timestamp argument"),
        ("self.name.matches('(')", "invalid matches argument"),
        (
            "'%d'.format(['a'])",
            "error during formatting: decimal clause can only be used on integers, was given string",
        ),
        ("'%d'.format([1, 2])", "too many arguments supplied to string.format (expected 1, got 2)"),
        ("Object{a: 1}", "undeclared reference to 'Object' (in container '')"),
        ("true ? 1 : 'a'", "found no matching overload for '_?_:_' applied to '(bool, int, string)'"),
    ] {
        let told = told(source);
        assert!(told.contains(&format!(": {reason}\n")), "{source}\n{told}");
    }
}

#[test]
fn object_literals_have_their_own_types() {
    let env = env(&json!({"type": "object"})).making_objects();
    let run = |program| crate::Activation::new(Vec::new()).run(program, 1000).0.unwrap();
    let program = env.compile("Object{spec: Object.spec{replicas: 3, ?x: optional.none()}}").unwrap();
    let made = run(&program);
    assert_eq!(made.to_json().unwrap(), json!({"spec": {"replicas": 3}}));
    assert!(matches!(made, crate::Value::Built(built) if built.misnamed().is_none()));
    let program = env.compile("Object{spec: Object.status{}}").unwrap();
    let wrong = run(&program);
    assert!(matches!(wrong, crate::Value::Built(built) if built.misnamed().is_some()));
    assert_eq!(
        env.compile("[JSONPatch{op: 'test', path: '/a', value: 1}]").unwrap().output().to_string(),
        "list(JSONPatch)"
    );
    let reason = env.compile("JSONPatch{op: 1}").unwrap_err().to_string();
    assert!(
        reason.contains("expected type of field 'op' is 'string' but provided type is 'int'"),
        "{reason}"
    );
}
