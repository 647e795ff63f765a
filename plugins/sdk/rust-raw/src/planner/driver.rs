//! Runs a planner's `async` pass across the host's calls.

use super::{Answer, Changes, Cluster, Plan, Planner, Question, Request, Response, Step};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Evaluates steps with the real filter and score plugins.
#[derive(Clone, Debug, Default)]
pub struct Host {
    questions: Rc<RefCell<Vec<Question>>>,
    answers: Rc<RefCell<Option<Vec<Answer>>>>,
}

impl Host {
    /// Adds the step to the plan if it is possible.
    ///
    /// # Errors
    /// Why it is not possible, for the group's user.
    pub async fn take(&self, step: Step) -> Result<(), String> {
        self.one(Question { step, keep: true }).await
    }

    /// Asks whether a step is possible, without adding it to the plan.
    ///
    /// # Errors
    /// Why it is not possible, for the group's user.
    pub async fn ask(&self, step: Step) -> Result<(), String> {
        self.one(Question { step, keep: false }).await
    }

    /// Asks several questions in one call. Await one call before making the next.
    pub async fn ask_all(&self, questions: Vec<Question>) -> Vec<Answer> {
        if questions.is_empty() {
            return Vec::new();
        }
        self.questions.replace(questions);
        poll_fn(|_| self.answers.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    async fn one(&self, question: Question) -> Result<(), String> {
        let answer = self.ask_all(vec![question]).await.pop().unwrap_or_default();
        if answer.possible { Ok(()) } else { Err(answer.message) }
    }
}

/// A pass owns the planner and the cluster until it ends.
type Pass<P> = Pin<Box<dyn Future<Output = (P, Cluster, Plan)>>>;

/// Serves the host's requests. The export macro and native tests use it.
pub struct Driver<P> {
    idle: Option<(P, Cluster)>,
    pass: Option<Pass<P>>,
    host: Host,
}

impl<P: Planner> Driver<P> {
    /// Creates a driver whose cluster is empty.
    pub fn new(planner: P) -> Self {
        Self { idle: Some((planner, Cluster::default())), pass: None, host: Host::default() }
    }

    /// Handles a serialized request.
    ///
    /// # Errors
    /// Fails if the request does not have the format or the order that the WIT describes.
    pub fn serve(&mut self, request: &[u8]) -> Result<Vec<u8>, String> {
        let request = serde_json::from_slice(request).map_err(|error| format!("request: {error}"))?;
        serde_json::to_vec(&self.handle(request)?).map_err(|error| format!("response: {error}"))
    }

    /// Handles a request.
    ///
    /// # Errors
    /// Fails if changes arrive during a pass, or answers outside one.
    pub fn handle(&mut self, request: Request) -> Result<Response, String> {
        match request.changes {
            Some(changes) if !request.plan => return self.apply(changes).map(|()| Response::default()),
            Some(changes) => {
                self.apply(changes)?;
                let host = self.host.clone();
                self.pass = self.idle.take().map(|(mut planner, cluster)| -> Pass<P> {
                    Box::pin(async move {
                        let plan = planner.plan(&cluster, &host).await;
                        (planner, cluster, plan)
                    })
                });
            }
            None => _ = self.host.answers.replace(Some(request.answers)),
        }
        let pass = self.pass.as_mut().ok_or("answers arrived outside a pass")?;
        Ok(match pass.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => Response { questions: self.host.questions.take(), plan: None },
            Poll::Ready((planner, cluster, plan)) => {
                (self.idle, self.pass) = (Some((planner, cluster)), None);
                Response { questions: Vec::new(), plan: Some(plan) }
            }
        })
    }

    fn apply(&mut self, changes: Changes) -> Result<(), String> {
        let (planner, cluster) = self.idle.as_mut().ok_or("changes arrived during a pass")?;
        planner.changing(cluster, &changes);
        cluster.apply(changes);
        Ok(())
    }
}
