//! The thread on which a plugin's calls run.
//!
//! Each controller has one, which sleeps between calls. Its instance is created on demand, and dropped after a failure
//! or a minute without calls.

use crate::framework::{ControllerPlugin, PluginFailure};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use tokio::sync::oneshot;

/// An instance that is idle for this long is dropped to free its memory.
const IDLE: Duration = Duration::from_secs(60);

type Answer = Result<Vec<u8>, PluginFailure>;

struct Call {
    request: Vec<u8>,
    items: usize,
    answer: oneshot::Sender<Answer>,
}

/// Calls a plugin on its thread. The thread exits after this is dropped and the current call returns.
pub(crate) struct PluginThread {
    questions: SyncSender<Call>,
}

impl PluginThread {
    pub(crate) fn start(plugin: Arc<dyn ControllerPlugin>) -> std::io::Result<Self> {
        let (questions, inbox) = sync_channel(1);
        let name: String = plugin.declaration().name.chars().take(15).collect();
        std::thread::Builder::new().name(name).spawn(move || serve(plugin.as_ref(), &inbox))?;
        Ok(Self { questions })
    }

    /// Sends a request with `items` items and waits for the response. Calls run one at a time.
    pub(crate) async fn ask(&self, request: Vec<u8>, items: usize) -> Answer {
        let (answer, answered) = oneshot::channel();
        let lost = || PluginFailure::Trap("the plugin's thread exited".into());
        self.questions.try_send(Call { request, items, answer }).map_err(|_| lost())?;
        answered.await.unwrap_or_else(|_| Err(lost()))
    }
}

fn serve(plugin: &dyn ControllerPlugin, inbox: &Receiver<Call>) {
    let mut instance = None;
    loop {
        let question = if instance.is_some() {
            match inbox.recv_timeout(IDLE) {
                Ok(question) => question,
                Err(RecvTimeoutError::Timeout) => {
                    instance = None;
                    continue;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        } else {
            match inbox.recv() {
                Ok(question) => question,
                Err(_) => return,
            }
        };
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
        let answer = current.reconcile(&question.request, question.items);
        if answer.is_ok() {
            instance = Some(current);
        }
        let _ = question.answer.send(answer);
    }
}
