//! The audit events of one request.
//!
//! Everything that works on a request holds its record: the connection, the handlers, the response stream and the
//! tunnel of an exec. Dropping the last reference completes the record, so every exit path produces an event.

use super::Auditor;
use super::event::{Event, ObjectReference, micro_time};
use super::objects::{self, Names};
use super::policy::{Applied, Level, Stage};
use orlop_apimachinery::UserInfo;
use orlop_auth::audit::AuditTrail;
use orlop_auth::authn::user_value;
use orlop_auth::authz::Attributes;
use orlop_rest::dispatch::Write;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

/// The audit record of one request.
pub(crate) struct Record {
    auditor: Arc<Auditor>,
    /// Whether the request is long-running. If so, the start of the response is an event too.
    pub(crate) is_long: bool,
    state: Mutex<State>,
}

struct State {
    event: Event,
    /// `None` until the policy is evaluated, and if the policy does not log the request.
    applied: Option<Applied>,
    /// Set if authentication failed.
    is_refused: bool,
    /// The request or its response has a bearer token in its body.
    has_token: bool,
}

/// How bodies are logged.
#[derive(Clone, Copy)]
enum Form {
    Whole,
    WithoutManagedFields,
    WithoutToken,
}

impl Form {
    fn line(self, json: &[u8]) -> Option<String> {
        match self {
            Self::Whole => objects::line(json, false),
            Self::WithoutManagedFields => objects::line(json, true),
            Self::WithoutToken => objects::without_token(json),
        }
    }
}

impl State {
    fn write(&mut self, auditor: &Auditor, stage: Stage) {
        if self.applied.as_ref().is_none_or(|applied| applied.omitted.contains(&stage)) {
            return;
        }
        self.event.stage = stage;
        if stage != Stage::RequestReceived {
            self.event.stage_timestamp = micro_time();
        }
        auditor.write(&self.event);
    }

    fn wants(&self, level: Level) -> bool {
        self.applied.as_ref().is_some_and(|applied| applied.level >= level)
    }

    fn form(&self, is_patch: bool) -> Form {
        match &self.applied {
            _ if self.has_token => Form::WithoutToken,
            Some(applied) if applied.omits_managed_fields && !is_patch => Form::WithoutManagedFields,
            _ => Form::Whole,
        }
    }

    fn name(&mut self, names: Names) {
        let Some(of) = &mut self.event.object_ref else { return };
        for (known, new) in [
            (&mut of.namespace, names.namespace),
            (&mut of.name, names.name),
            (&mut of.uid, names.uid),
            (&mut of.resource_version, names.resource_version),
        ] {
            if known.is_empty() {
                *known = new;
            }
        }
    }
}

impl Record {
    pub(crate) fn new(auditor: Arc<Auditor>, event: Event, is_long: bool) -> Arc<Self> {
        let state = State { event, applied: None, is_refused: false, has_token: false };
        Arc::new(Self { auditor, is_long, state: Mutex::new(state) })
    }

    /// Evaluates the policy now that the user is known, and logs that the request was received. `user` is `None` if the
    /// credentials are invalid.
    pub(crate) async fn begin(&self, user: Option<&UserInfo>, attributes: &Attributes<'_>) {
        let Some(applied) = self.auditor.policy.apply(user, attributes) else { return };
        self.auditor.ready().await;
        let mut state = self.state.lock();
        state.event.level = applied.level;
        state.event.verb = attributes.verb.to_owned();
        state.event.object_ref = ObjectReference::of(attributes);
        state.applied = Some(applied.clone());
        state.has_token = matches!(
            (attributes.group, attributes.resource, attributes.subresource),
            ("authentication.k8s.io", "tokenreviews", _) | ("", "serviceaccounts", "token")
        );
        match user {
            Some(user) => {
                state.event.user = user_value(user);
                state.write(&self.auditor, Stage::RequestReceived);
            }
            None => state.is_refused = true,
        }
    }

    /// Whether the request is logged.
    pub(crate) fn is_logged(&self) -> bool {
        self.state.lock().applied.is_some()
    }

    /// Records the impersonated user.
    pub(crate) fn impersonated(&self, user: &UserInfo) {
        let mut state = self.state.lock();
        if state.applied.is_some() {
            state.event.impersonated_user = Some(user_value(user));
        }
    }

    /// Records the request body.
    pub(crate) fn sent(&self, write: Write<'_>) {
        let (is_logged, is_shown, form) = {
            let state = self.state.lock();
            (
                state.applied.is_some(),
                state.wants(Level::Request),
                state.form(matches!(write, Write::Patch(..))),
            )
        };
        let (text, is_patch) = match write {
            _ if !is_logged => return,
            Write::Patch(..) if !is_shown => return,
            Write::Patch(_, body) => (objects::patch(body), true),
            Write::Create(format, body) | Write::Update(format, body) => (objects::json(format, body), false),
        };
        // A body that cannot be parsed is rejected, and the response gives the reason.
        let Some(text) = text else { return };
        let names = if is_patch { Names::default() } else { Names::read(&text) };
        let shown = if is_shown { form.line(&text) } else { None };
        let mut state = self.state.lock();
        state.name(names);
        state.event.request_object = shown;
    }

    /// Records the options of the request, such as `DeleteOptions`.
    pub(crate) fn sent_options(&self, options: &Value) {
        if self.state.lock().wants(Level::Request) {
            let shown = objects::line(options.to_string().as_bytes(), false);
            self.state.lock().event.request_object = shown;
        }
    }

    /// Records the response object. `json` is called only if the policy logs it.
    pub(crate) fn answer(&self, json: impl FnOnce() -> Option<bytes::Bytes>) {
        let (is_wanted, form) = {
            let state = self.state.lock();
            (state.wants(Level::RequestResponse), state.form(false))
        };
        if is_wanted && let Some(json) = json() {
            let shown = form.line(&json);
            self.state.lock().event.response_object = shown;
        }
    }

    /// Records the start of the response. `status` is the body if that is a `Status`.
    pub(crate) fn answered(&self, code: u16, status: Option<&[u8]>) {
        if !self.is_logged() {
            return;
        }
        // The message about a body that cannot be decoded quotes a part of it.
        let status = status.filter(|_| code != 400 || !self.state.lock().has_token);
        let told = status.and_then(objects::response_status);
        let shown = status.and_then(|status| objects::line(status, false));
        let mut state = self.state.lock();
        state.event.response_status = Some(told.unwrap_or_else(|| json!({"metadata": {}, "code": code})));
        if state.wants(Level::RequestResponse) && shown.is_some() {
            state.event.response_object = shown;
        }
        if self.is_long || state.is_refused {
            state.write(&self.auditor, Stage::ResponseStarted);
        }
    }
}

impl AuditTrail for Record {
    /// Adds an annotation. The first value for a key wins.
    fn annotate(&self, key: &str, value: &str) {
        let mut state = self.state.lock();
        if state.applied.is_none() {
            return;
        }
        match state.event.annotations.get(key) {
            None => drop(state.event.annotations.insert(key.to_owned(), value.to_owned())),
            Some(known) if known == value => {}
            Some(_) => tracing::warn!(key, "ignoring a duplicate audit annotation"),
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        if state.applied.is_none() {
            return;
        }
        if std::thread::panicking() {
            state.event.response_status = Some(json!({"metadata": {}, "status": "Failure",
                "message": "APIServer panic'd", "reason": "InternalError", "code": 500}));
            return state.write(&self.auditor, Stage::Panic);
        }
        if state.is_refused {
            return;
        }
        if state.event.response_status.is_none() {
            // The client disconnected before the response.
            state.event.response_status = Some(json!({"metadata": {}, "status": "Success",
                "message": "Connection closed early", "code": 200}));
            if self.is_long {
                state.write(&self.auditor, Stage::ResponseStarted);
            }
        }
        state.write(&self.auditor, Stage::ResponseComplete);
    }
}
