//! A scripted plugin.

use orlop_scheduler::framework::{
    Binder, Call, Delta, Descriptor, Explanation, Hooks, ObjectChange, PluginError, Prepared, Reply, Rows,
    SchedulerPlugin, Stale, Supervised, Synced, Verdict,
};
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The scripted results and the recorded calls.
#[derive(Default)]
pub(super) struct Part {
    pub(super) mask: u64,
    pub(super) score: u8,
    pub(super) prepared: Prepared,
    pub(super) stale: Stale,
    pub(super) waits: bool,
    pub(super) fails: bool,
    pub(super) checksum: u64,
    pub(super) asked: Vec<String>,
    /// The last pod that was prepared.
    pub(super) pod: Vec<u8>,
    pub(super) started: u32,
    /// The latest time that was set.
    pub(super) now: u64,
    /// The duration of every call.
    pub(super) pause: Duration,
}

pub(super) type Shared = Arc<Mutex<Part>>;

pub(super) struct Player {
    descriptor: Descriptor,
    part: Shared,
    /// Every call blocks on this lock.
    gate: Arc<Mutex<()>>,
}

impl Player {
    pub(super) fn new(part: &Shared, gate: &Arc<Mutex<()>>) -> Self {
        let section = json!({
            "hooks": ["filter", "score", "reserve", "permit"],
            "columns": ["node.labels"],
            "podFields": ["metadata.labels"],
        });
        part.lock().started += 1;
        let descriptor = Descriptor::from_manifest("Player", &section).unwrap();
        assert!(descriptor.hooks.has(Hooks::PERMIT));
        Self { descriptor, part: part.clone(), gate: gate.clone() }
    }

    fn answer<T>(&self, what: String, answer: impl FnOnce(&Part) -> T) -> Result<T, PluginError> {
        drop(self.gate.lock());
        std::thread::sleep(self.part.lock().pause);
        let mut part = self.part.lock();
        part.asked.push(what);
        if part.fails {
            return Err(PluginError::Trap { message: "as told".to_owned() });
        }
        Ok(answer(&part))
    }
}

impl Supervised for Player {
    fn set_time(&mut self, unix_millis: u64) -> bool {
        self.part.lock().now = unix_millis;
        false
    }
}

impl SchedulerPlugin for Player {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        self.answer("reset".to_owned(), |_| ())
    }

    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        self.answer(format!("sync full={}", delta.full), |part| Synced {
            checksum: part.checksum,
            stale: part.stale.clone(),
        })
    }

    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        self.part.lock().pod = pod.to_vec();
        self.answer(format!("prepare {class}"), |part| part.prepared.clone())
    }

    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.answer(format!("release {class}"), |_| ())
    }

    fn filter(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        self.answer(format!("filter {class}"), |part| match rows {
            Rows::All => vec![part.mask],
            Rows::Some(rows) => {
                vec![rows.iter().enumerate().fold(0, |m, (i, row)| m | (part.mask >> row & 1) << i)]
            }
        })
    }

    fn score(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        self.answer(format!("score {class}"), |part| match rows {
            Rows::All => vec![part.score; 3],
            Rows::Some(rows) => vec![part.score; rows.len()],
        })
    }

    fn score_raw(&mut self, _class: u32, _rows: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        unreachable!("it returns bytes")
    }

    fn normalize(&mut self, _: u32, _: &[u64], _: &[i64]) -> Result<Vec<u8>, PluginError> {
        unreachable!("it returns bytes")
    }

    fn explain(&mut self, _class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        self.answer("explain".to_owned(), |_| Explanation {
            offsets: vec![0; rows.len() + 1],
            ..Explanation::default()
        })
    }

    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        self.answer(format!("overlay {class}"), |_| vec![u64::MAX; delta.rows.len().div_ceil(64)])
    }

    fn objects(&mut self, _: bool, _: &[ObjectChange]) -> Result<Stale, PluginError> {
        unreachable!("it has no watches")
    }

    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        Ok(match call {
            Call::Reserve { placement: at } => {
                Reply::Reserve(self.answer(format!("reserve {}", at.pod), |_| ())?)
            }
            Call::Unreserve { placement: at } => {
                Reply::Unreserve(self.answer(format!("unreserve {}", at.pod), |_| Vec::new())?)
            }
            Call::Permit { placement: at } => {
                let wait =
                    || Verdict::Wait { timeout: Duration::from_secs(60), message: "for others".to_owned() };
                Reply::Permit(self.answer(format!("permit {}", at.pod), |part| {
                    (if part.waits { wait() } else { Verdict::Allow }, Vec::new())
                })?)
            }
            Call::PreEnqueue { .. } => Reply::PreEnqueue(self.answer("preEnqueue".to_owned(), |_| None)?),
            Call::SortKey { .. } => Reply::SortKey(self.answer("queueSort".to_owned(), |_| vec![0])?),
            Call::PreBind { placement: at } => {
                Reply::PreBind(self.answer(format!("preBind {}", at.pod), |_| (Verdict::Allow, Vec::new()))?)
            }
            Call::Bind { placement: at } => {
                Reply::Bind(self.answer(format!("bind {}", at.pod), |_| Binder::Host)?)
            }
            Call::PostBind { placement: at } => {
                Reply::PostBind(self.answer(format!("postBind {}", at.pod), |_| ())?)
            }
            Call::Eligible { nodes, .. } => {
                Reply::Eligible(self.answer("eligible".to_owned(), |_| Ok(nodes))?)
            }
            Call::Victims { .. } => Reply::Victims(self.answer("victims".to_owned(), |_| Vec::new())?),
            Call::Choose { .. } => Reply::Choose(self.answer("choose".to_owned(), |_| 0)?),
            Call::PreferDevices { order, .. } => {
                Reply::PreferDevices(self.answer(format!("prefer {}", order.join(" ")), |_| ())?)
            }
            _ => return Err(call.undeclared()),
        })
    }
}
