//! The state of one request: its user, time, warnings and audit record.

use orlop_apimachinery::{UserInfo, field};
use orlop_auth::audit::AuditTrail;
use orlop_auth::authz::PeerView;
use orlop_registry::Context;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// `Warning` headers of one response. Some clients accept only 100 headers in all.
const MAX_WARNINGS: usize = 64;

const MAX_WARNING_BYTES: usize = 16 << 10;

/// What accompanies one request.
pub struct RequestCx {
    pub user: Arc<UserInfo>,
    pub now: jiff::Timestamp,
    /// The same for measuring.
    pub began: Instant,
    /// Field manager where the client names none.
    pub agent: String,
    /// Collected for the `Warning` headers.
    pub warnings: Mutex<Vec<String>>,
    /// The audit annotations of admission plugins, which are repeated for requests that reuse this one's admission.
    pub admission_annotations: Mutex<Vec<(String, String)>>,
    /// What the audit log will tell of the request.
    pub audit: Option<Arc<dyn AuditTrail>>,
    /// Whether a part of this process asks, which addresses what it writes.
    pub is_internal: bool,
    /// Whether webhooks have nothing to say: to what follows from a request that they have seen.
    pub skips_webhooks: bool,
    /// Set if a list or watch is authorized only for this view of the objects.
    pub peer_view: Option<PeerView>,
}

impl RequestCx {
    pub fn new(user: Arc<UserInfo>, agent: &str) -> Self {
        let agent = agent.split('/').next().unwrap_or_default();
        let agent: String = agent.chars().filter(|c| !c.is_control()).take(128).collect();
        let agent = if agent.is_empty() { "unknown".to_owned() } else { agent };
        Self {
            user,
            now: jiff::Timestamp::now(),
            began: Instant::now(),
            agent,
            warnings: Mutex::new(Vec::new()),
            admission_annotations: Mutex::default(),
            audit: None,
            is_internal: false,
            skips_webhooks: false,
            peer_view: None,
        }
    }

    /// The same for what follows from a request that webhooks have seen.
    pub fn without_webhooks(&self) -> Self {
        Self {
            skips_webhooks: true,
            is_internal: self.is_internal,
            audit: self.audit.clone(),
            ..Self::new(self.user.clone(), &self.agent)
        }
    }

    pub fn warn(&self, text: impl Into<String>) {
        let text = field::abbreviated(text.into());
        let mut warnings = self.warnings.lock();
        let has_room = warnings.len() < MAX_WARNINGS
            && warnings.iter().map(String::len).sum::<usize>() < MAX_WARNING_BYTES;
        if has_room && !warnings.contains(&text) {
            warnings.push(text);
        }
    }

    /// Adds a note for whoever reads the audit log.
    pub fn annotate(&self, key: &str, value: &str) {
        if let Some(record) = &self.audit {
            record.annotate(key, value);
        }
    }

    /// What strategies see.
    pub fn context(&self) -> Context<'_> {
        Context { now: self.now, user: &self.user, random: rand::random() }
    }

    /// Now, as it is written into objects.
    pub fn timestamp(&self) -> String {
        rfc3339(self.now)
    }
}

/// Seconds precision, `Z`.
pub fn rfc3339(at: jiff::Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// A random uid (version 4). From the thread's secure generator: each request takes several, and none asks the kernel.
pub fn new_uid() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}
