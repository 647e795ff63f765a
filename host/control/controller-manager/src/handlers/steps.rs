//! Runs a handler once, and performs its steps in order while it is suspended.

use super::decision::{Decision, Known, Role, Undecided};
use super::lanes::Lane;
use super::revision::Content;
use crate::apply::failure;
use crate::desired;
use crate::plan::{Op, Plan};
use orlop_apimachinery::Object;
use orlop_client::ApiError;
use orlop_queries::Query;
use orlop_queries::steps::{Perform, Rejection, Reply, Step, Verb, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// The stored object, or `None` after a deletion.
pub(super) type Written = Result<Option<Arc<Object>>, Rejection>;

type Steps = mpsc::Receiver<(Step, oneshot::Sender<Reply>)>;

/// Connects the plugin's thread to the decision's task.
fn channel() -> (Perform, Steps) {
    let (sender, steps) = mpsc::channel(1);
    let perform = move |step| {
        let (reply, replied) = oneshot::channel();
        let is_sent = sender.blocking_send((step, reply)).is_ok();
        is_sent.then(|| replied.blocking_recv().ok()).flatten().unwrap_or(Reply::Interrupted)
    };
    (Box::new(perform), steps)
}

impl Decision<'_, '_> {
    pub(super) async fn run_handler(&mut self) -> Result<Plan, Undecided> {
        let revision = self.revision;
        let (thread, mut turn) = revision.instances.acquire().await;
        let request = match self.request() {
            Ok(request) => request,
            Err(undecided) => {
                revision.instances.release(thread, turn);
                return Err(undecided);
            }
        };

        let (perform, mut steps) = channel();
        let mut interruption = None;
        let mut suspended = Duration::ZERO;
        let began = Instant::now();
        let response = {
            let mut call = std::pin::pin!(thread.run_handler(request, perform));
            loop {
                let (step, reply) = tokio::select! {
                    response = &mut call => break response,
                    Some(next) = steps.recv() => next,
                };

                drop(turn);
                let step_began = Instant::now();
                let result = self.perform(step).await.map_err(|undecided| interruption = Some(undecided));
                turn = revision.instances.turn().await;
                suspended += step_began.elapsed();

                // The thread is gone only if its call has failed, which the loop sees next.
                let _ = reply.send(result.unwrap_or(Reply::Interrupted));
            }
        };
        revision.instances.release(thread, turn);
        self.transcript.call_time = began.elapsed().saturating_sub(suspended);

        let plan = Self::parse(response)?;
        if let Some(undecided) = interruption.or_else(|| self.check_running().and(self.check(&plan)).err()) {
            self.transcript.unfinished = Some(plan);
            return Err(undecided);
        }
        Ok(plan)
    }

    async fn perform(&mut self, step: Step) -> Result<Reply, Undecided> {
        self.check_running()?;
        self.transcript.rejected = None;

        match step {
            Step::Query(query) => self.query(query).await,
            Step::Write(write) => self.write(write).await,
            Step::Sleep(duration) => self.sleep(duration).await.map(|()| Reply::Objects(Vec::new())),
            Step::Event(event) => {
                self.transcript.events.push(event);
                Ok(Reply::Objects(Vec::new()))
            }
        }
    }

    /// A shadow does not wait, because it gets the results for which the active revision has waited.
    async fn sleep(&mut self, duration: Duration) -> Result<(), Undecided> {
        if matches!(self.role, Role::Shadow(_)) {
            return Ok(());
        }

        self.enter(Lane::Sleep).await?;
        self.transcript.has_slept = true;
        let sleep = tokio::time::sleep(duration);
        self.revision.stopped.run_until_cancelled(sleep).await.ok_or(Undecided::Stopped)
    }

    async fn query(&mut self, query: Query) -> Result<Reply, Undecided> {
        let content = self.answer(query).await?;
        Ok(match content {
            Content::Error(message) => Reply::Failed(message),
            Content::Result(json, _) => Reply::Result(serde_json::from_slice(&json).unwrap_or_default()),
            Content::Objects(gvr, objects) => {
                let limit = self.revision.max_answer_bytes();
                let Ok(source) = self.revision.source(&gvr) else { return Ok(Reply::Objects(Vec::new())) };

                let mut texts = Vec::new();
                let mut size = 0;
                for object in &objects {
                    let text = String::from_utf8_lossy(&source.project(object)).into_owned();
                    size += text.len();
                    if size > limit {
                        return Err(Undecided::TooLarge(limit));
                    }
                    texts.push(text);
                }
                Reply::Objects(texts)
            }
        })
    }

    async fn write(&mut self, write: Write) -> Result<Reply, Undecided> {
        let manager = desired::field_manager(&self.context.controller.name, &self.input.key);
        let result = match &mut self.role {
            Role::Deciding(_) => self.writer.write(&write, &manager).await,
            Role::Shadow(known) => match known.take_write(&write) {
                Some(reply) => return Ok(reply),
                None => self.writer.dry_run(&write, &manager).await,
            },
        };
        if self.writer.reads.is_stale {
            return Err(Undecided::Stale);
        }

        if let Err(error) = &result {
            let op = match write.verb {
                Verb::Create => Op::Create,
                Verb::Delete(_) => Op::Delete,
                _ => Op::Patch,
            };
            self.transcript.rejected = Some(failure(op, &write.resource, error));
        }

        let result = result.map_err(rejection);
        self.transcript.writes.push_back((write, result.clone()));
        Ok(reply(result))
    }
}

fn rejection(error: ApiError) -> Rejection {
    match error {
        ApiError::Status(status) => {
            Rejection { code: status.code, reason: status.reason, message: status.message }
        }
        ApiError::Transport { .. } | ApiError::Decode(_) => {
            Rejection { code: 0, reason: String::new(), message: error.to_string() }
        }
    }
}

fn reply(written: Written) -> Reply {
    let text = |object: &Arc<Object>| String::from_utf8_lossy(&object.bytes()).into_owned();
    written.map_or_else(Reply::Rejected, |stored| Reply::Objects(stored.iter().map(text).collect()))
}

impl Known {
    /// Returns the result of an equal write of the active revision, after which a dry run would find other objects.
    fn take_write(&mut self, write: &Write) -> Option<Reply> {
        let position = self.writes.iter().position(|(known, _)| known == write)?;
        self.writes.remove(position).map(|(_, written)| reply(written))
    }
}
