use super::*;
use crate::golden::ControllerInput;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

struct Test {
    input: ControllerInput,
    endpoints: Endpoints,
}

impl Test {
    fn new(input: Value) -> Self {
        Self { input: serde_json::from_value(input).unwrap(), endpoints: Endpoints::default() }
    }

    /// Sends `METHOD URL [IDEMPOTENCY_KEY]`, and returns the status and the body.
    fn send(&mut self, line: &str, body: &Value) -> (u64, Value) {
        let mut words = line.split(' ').map(str::to_owned);
        let query = Https {
            endpoint: "api".to_owned(),
            method: words.next().unwrap(),
            url: words.next().unwrap(),
            headers: words.map(|key| ("Idempotency-Key".to_owned(), key)).collect(),
            body: BASE64_STANDARD.encode(body.to_string()),
        };

        let fixtures = Fixtures::new(self.input.fixtures(), Default::default());
        let Ok(response) = self.endpoints.respond(fixtures, &query, 0) else { panic!("{line}") };
        (response.status.into(), decode(&response.body))
    }

    fn statuses(&mut self, lines: &[&str]) -> Vec<u64> {
        lines.iter().map(|line| self.send(line, &json!({})).0).collect()
    }

    fn remainders(&self) -> Vec<Remainder> {
        self.endpoints.remainders(Fixtures::new(self.input.fixtures(), Default::default()))
    }
}

#[test]
fn the_default_endpoint_is_a_rest_collection() {
    let mut test = Test::new(json!({ "collections": ["/buckets"] }));
    let none = json!({});
    assert_eq!(test.send("GET /buckets", &none), (200, json!([])));

    let first = json!({ "id": "id-1", "name": "a b" });
    assert_eq!(test.send("POST /buckets key", &json!({ "name": "a b" })), (201, first.clone()));
    assert_eq!(test.send("POST /buckets key", &json!({ "name": "a b" })), (201, first.clone()));
    assert_eq!(test.send("PUT /buckets/c", &json!({ "name": "c", "size": 1 })).0, 201);
    assert_eq!(test.send("PUT /buckets/c", &json!({ "name": "c" })).0, 200);
    assert_eq!(test.send("GET /buckets?name=a+b&limit=5", &none), (200, json!([first])));

    let patched = json!({ "id": "c", "name": "c", "tier": "cold" });
    assert_eq!(test.send("PATCH /buckets/c", &json!({ "tier": "cold" })), (200, patched.clone()));
    assert_eq!(test.send("GET /buckets/c", &none), (200, patched));

    let lines = [
        "PUT /buckets/c/acl",
        "DELETE /buckets/c",
        "DELETE /buckets/c",
        "GET /buckets/c",
        "PATCH /buckets/c",
    ];
    assert_eq!(test.statuses(&lines), [201, 204, 404, 404, 404]);
    let remaining: Vec<_> = test.remainders().into_iter().map(|it| (it.request, it.is_resource)).collect();
    assert_eq!(remaining, [("POST /buckets to api".to_owned(), true)]);
}

#[test]
fn scripted_requests_change_the_state() {
    let mut test = Test::new(json!({ "https": [
        { "method": "POST", "url": "/buckets", "json": { "bucket": { "key": "b-1" } } },
        { "url": "/buckets/b-1" },
        { "method": "DELETE", "url": "/buckets/b-1" },
        { "method": "DELETE", "url": "/cache", "repeatable": true },
    ] }));

    test.statuses(&["POST /buckets", "POST /buckets", "GET /buckets/b-1", "DELETE /buckets/b-1"]);
    assert!(matches!(test.remainders()[..], [Remainder { is_resource: true, is_hidden: false, .. }]));

    let lines = ["DELETE /buckets/b-1", "DELETE /buckets/b-1", "GET /buckets/b-1"];
    assert_eq!(test.statuses(&lines), [200, 404, 404]);
    assert_eq!(test.statuses(&["DELETE /cache", "DELETE /cache"]), [200, 200]);
    assert!(test.remainders().is_empty());
}

#[test]
fn only_the_test_makes_a_request_a_resource() {
    let mut test = Test::new(json!({ "collections": ["/audit"], "remains": ["/audit"] }));
    test.statuses(&["POST /notify", "POST /audit", "PUT /audit/a"]);
    assert!(matches!(test.remainders()[..], [Remainder { is_resource: false, .. }]));
}

#[test]
fn a_scripted_search_hides_what_was_created() {
    let mut test = Test::new(json!({ "https": [{ "url": "/buckets", "json": { "items": [] } }] }));
    test.statuses(&["GET /buckets", "POST /buckets"]);
    assert!(!test.remainders()[0].is_hidden);

    test.statuses(&["GET /buckets"]);
    assert!(test.remainders()[0].is_hidden);
}
