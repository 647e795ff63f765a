//! Counts the requests that a policy denies or warns about, and keeps the latest ones.
//!
//! They stay in this master's memory, so a flood of denials writes nothing. `orlop plugin status` collects them from all
//! masters in the same way as the plugin's log; see [`crate::monitor::MonitorStreams`].
//!
//! Invariant: a message that may quote a Secret is not kept.

use crate::ActivePlugin;
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::Manifest;
use orlop_telemetry::metrics::Exposition;
use orlop_types::resources::SECRETS;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fmt;

/// The number of requests that are kept for each plugin.
pub const MAX_RECENT: usize = 10;
/// With this query parameter, a request for a plugin's log returns its recent denials instead.
pub const PARAMETER: &str = "denials";
/// The maximum number of characters of a message, a user or an object.
const MAX_TEXT: usize = 400;

/// What a violation has caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Denied,
    Warned,
}

impl Action {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Warned => "warned",
        }
    }
}

/// A request that has violated a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Denial {
    /// In the format of RFC 3339, with milliseconds.
    pub time: String,
    pub action: Action,
    pub user: String,
    pub operation: String,
    /// Such as `pods shop/web`.
    pub object: String,
    pub dry_run: bool,
    /// `None` if it may quote a Secret.
    pub message: Option<String>,
}

impl Denial {
    fn new(request: &AdmissionRequest, action: Action, message: Option<&str>) -> Self {
        let AdmissionRequest { gvr, subresource, namespace, name, .. } = request;
        let mut object = gvr.group_resource();
        if !subresource.is_empty() {
            object.extend(["/", subresource.as_str()]);
        }

        object.push(' ');
        if !namespace.is_empty() && gvr.resource != "namespaces" {
            object.extend([namespace.as_str(), "/"]);
        }
        object.push_str(if name.is_empty() { "(generated name)" } else { name });

        let is_secret = gvr.group == SECRETS.group && gvr.resource == SECRETS.resource;
        Self {
            time: format!("{:.3}", jiff::Timestamp::now()),
            action,
            user: sanitized(&request.user.name),
            operation: request.operation.as_str().to_owned(),
            object: sanitized(&object),
            dry_run: request.dry_run,
            message: message.filter(|_| !is_secret).map(sanitized),
        }
    }

    /// Parses one of [`Denials::lines`], into which the name of its master may have been inserted.
    #[must_use]
    pub fn from_line(line: &str) -> Option<Self> {
        serde_json::from_str(line.get(line.find('{')?..)?).ok()
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, user, operation, object, .. } = self;
        let seconds = time.split(['.', 'Z']).next().unwrap_or(time);
        let dry_run = if self.dry_run { " (dry run)" } else { "" };
        let message =
            self.message.as_deref().unwrap_or("(the message is omitted, because it may quote a Secret)");
        write!(f, "{seconds}Z {operation} {object} by {user}{dry_run}: {message}")
    }
}

/// The violations of one plugin on this master.
#[derive(Default)]
pub struct Denials(Mutex<State>);

#[derive(Default)]
struct State {
    denied: u64,
    warned: u64,
    /// Each with the object that is being attempted, whose name may be generated again.
    recent: VecDeque<(String, Denial)>,
}

impl Denials {
    fn record(&self, attempt: String, denial: Denial) {
        let mut state = self.0.lock();
        match denial.action {
            Action::Denied => state.denied += 1,
            Action::Warned => state.warned += 1,
        }

        // A controller's retries would push out all others.
        state.recent.retain(|(earlier, old)| {
            (earlier, &old.user, &old.operation, old.action)
                != (&attempt, &denial.user, &denial.operation, denial.action)
        });
        if state.recent.len() == MAX_RECENT {
            state.recent.pop_front();
        }
        state.recent.push_back((attempt, denial));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.lock().recent.is_empty()
    }

    /// Returns the recent ones, oldest first. Like a line of a log, each begins with its time and ends with a line feed.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let recent = self.0.lock().recent.clone();
        recent.iter().map(|(_, denial)| format!("{} {}\n", denial.time, serde_json::json!(denial))).collect()
    }

    /// Adds the counters to `out`.
    pub fn expose(&self, plugin: &str, out: &mut Exposition) {
        let state = self.0.lock();
        for (action, count) in [(Action::Denied, state.denied), (Action::Warned, state.warned)] {
            out.counter(
                "orlop_plugin_violations_total",
                "Requests that violated an admission plugin, by whether they were denied or got a warning.",
                &[("plugin", plugin), ("action", action.as_str())],
                count,
            );
        }
    }
}

impl ActivePlugin {
    /// Counts a request that this policy has denied or warned about, and keeps it among the recent ones.
    pub fn record_violation(&self, request: &AdmissionRequest, action: Action, message: &str) {
        let message = (!reads_secrets(self.manifest())).then_some(message);
        let denial = Denial::new(request, action, message);

        let generated = request.object.as_ref().and_then(|object| Generated::deserialize(object).ok());
        let attempt = match generated.filter(|_| request.old_object.is_none()) {
            Some(it) => sanitized(&format!(
                "{} {}/{}",
                request.gvr.resource, request.namespace, it.metadata.generate_name
            )),
            None => denial.object.clone(),
        };
        self.metrics.denials.record(attempt, denial);
    }
}

/// An object whose name is generated.
#[derive(Deserialize)]
struct Generated {
    metadata: NamePrefix,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamePrefix {
    generate_name: String,
}

/// An empty resource stands for a kind that has not been resolved.
fn reads_secrets(manifest: &Manifest) -> bool {
    let context = manifest.admission.iter().flat_map(|admission| &admission.context).map(|it| &it.resource);
    let queried = manifest.queries.iter().flat_map(|queries| &queries.reads).map(|it| &it.resource);
    context.chain(queried).any(|resource| ["", "*", &SECRETS.resource].contains(&resource.as_str()))
}

/// Shortens a text, and replaces its control characters.
fn sanitized(text: &str) -> String {
    let mut characters = text.chars().map(|it| if it.is_control() { ' ' } else { it });
    let mut start: String = characters.by_ref().take(MAX_TEXT).collect();
    start.extend(characters.next().map(|_| '…'));
    start
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::{Gvk, Gvr, UserInfo};
    use orlop_client::admission::Operation;
    use orlop_types::resources::PODS;

    fn denial(gvr: &Gvr, name: &str, message: &str) -> Denial {
        let request = AdmissionRequest {
            uid: String::new(),
            operation: Operation::Create,
            gvr: gvr.clone(),
            gvk: Gvk::new("", "v1", ""),
            subresource: String::new(),
            namespace: "shop".to_owned(),
            name: name.to_owned(),
            object: None,
            old_object: None,
            user: UserInfo::master("jane"),
            options: serde_json::Value::Null,
            dry_run: false,
        };
        Denial::new(&request, Action::Denied, Some(message))
    }

    #[test]
    fn all_are_counted_and_the_latest_are_kept() {
        let denials = Denials::default();
        for number in 0..25 {
            // The last ten are retries.
            denials.record(number.min(14).to_string(), denial(&PODS, &format!("web-{number}"), "no {owner}"));
        }

        let lines = denials.lines();
        let last = Denial::from_line(&lines[MAX_RECENT - 1].replacen(' ', " master-1 ", 1)).unwrap();
        assert_eq!(lines.len(), MAX_RECENT);
        assert!(lines[MAX_RECENT - 2].contains("web-13"), "{lines:?}");
        assert!(last.to_string().ends_with("Z CREATE pods shop/web-24 by jane: no {owner}"), "{last}");
        assert_eq!(Denial::from_line("2027-01-01T00:00:00.000Z INFO  {}"), None);

        let mut out = Exposition::default();
        denials.expose("door", &mut out);
        assert!(out.text().contains(r#"orlop_plugin_violations_total{plugin="door",action="denied"} 25"#));
    }

    #[test]
    fn a_message_is_short_printable_and_never_about_a_secret() {
        let message = denial(&PODS, "web", &format!("a\x1b[2J\n{}", "ü".repeat(5000))).message.unwrap();
        assert!(message.starts_with("a [2J ü") && message.ends_with('…'));
        assert_eq!(message.chars().count(), MAX_TEXT + 1);

        assert_eq!(denial(&SECRETS, "login", "hunter2 is too short").message, None);
    }
}
