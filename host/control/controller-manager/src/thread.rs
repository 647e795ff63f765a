//! The thread on which a plugin's calls run.
//!
//! A controller's thread and instance are created on demand, and dropped after a minute without calls. The instance is
//! also dropped after a failure.

use crate::framework::{ControllerPlugin, PluginFailure};
use orlop_queries::steps::Perform;
use parking_lot::Mutex;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// An instance that is idle for this long is dropped to free its memory.
const IDLE: Duration = Duration::from_secs(60);

type Answer = Result<Vec<u8>, PluginFailure>;

struct Call {
    request: Vec<u8>,
    kind: CallKind,
    answer: oneshot::Sender<Answer>,
}

enum CallKind {
    Batch { items: usize },
    Handler(Perform),
}

/// The way to the thread, while it runs. The lock is held to send a call and to end the thread, so no call is lost.
type Running = Mutex<Option<SyncSender<Call>>>;

/// Calls a plugin on its thread. The thread exits after this is dropped and the current call returns.
pub(crate) struct PluginThread {
    plugin: Arc<dyn ControllerPlugin>,
    running: Arc<Running>,
}

impl PluginThread {
    pub(crate) fn new(plugin: Arc<dyn ControllerPlugin>) -> Self {
        Self { plugin, running: Arc::default() }
    }

    /// Sends a request with `items` items and waits for the response. Calls run one at a time.
    pub(crate) async fn ask(&self, request: Vec<u8>, items: usize) -> Answer {
        self.call(request, CallKind::Batch { items }).await
    }

    /// Like [`Self::ask`], for a handler.
    pub(crate) async fn run_handler(&self, request: Vec<u8>, perform: Perform) -> Answer {
        self.call(request, CallKind::Handler(perform)).await
    }

    async fn call(&self, request: Vec<u8>, kind: CallKind) -> Answer {
        let (answer, answered) = oneshot::channel();
        self.send(Call { request, kind, answer })?;
        answered.await.unwrap_or_else(|_| Err(lost()))
    }

    fn send(&self, call: Call) -> Result<(), PluginFailure> {
        let mut running = self.running.lock();
        let calls = running.take().map_or_else(|| self.spawn(), Ok)?;
        calls.try_send(call).map_err(|_| lost())?;
        *running = Some(calls);
        Ok(())
    }

    fn spawn(&self) -> Result<SyncSender<Call>, PluginFailure> {
        let (calls, inbox) = sync_channel(1);
        let (plugin, running) = (self.plugin.clone(), Arc::downgrade(&self.running));
        std::thread::Builder::new()
            .name(plugin.declaration().name.chars().take(15).collect())
            .spawn(move || serve(plugin.as_ref(), &inbox, &running))
            .map_err(|error| PluginFailure::Trap(format!("cannot start the plugin's thread: {error}")))?;
        Ok(calls)
    }
}

fn lost() -> PluginFailure {
    PluginFailure::Trap("the plugin's thread exited".into())
}

/// Waits for a call. Returns `None` if the thread must exit.
fn next_call(inbox: &Receiver<Call>, running: &Weak<Running>) -> Option<Call> {
    inbox.recv_timeout(IDLE).ok().or_else(|| {
        let running = running.upgrade()?;
        let mut running = running.lock();
        inbox.try_recv().inspect_err(|_| *running = None).ok()
    })
}

fn serve(plugin: &dyn ControllerPlugin, inbox: &Receiver<Call>, running: &Weak<Running>) {
    let mut instance = None;
    while let Some(question) = next_call(inbox, running) {
        let mut current = match instance.take() {
            Some(current) => current,
            None => match plugin.instantiate() {
                Ok(made) => made,
                Err(failure) => {
                    let _ = question.answer.send(Err(failure));
                    continue;
                }
            },
        };
        let answer = match question.kind {
            CallKind::Batch { items } => current.reconcile(&question.request, items),
            CallKind::Handler(perform) => current.run_handler(&question.request, perform),
        };
        if answer.is_ok() {
            instance = Some(current);
        }
        let _ = question.answer.send(answer);
    }
}
