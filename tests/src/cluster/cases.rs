//! Test cases that share a cluster, each in its own namespace.
//!
//! A case cannot restart the server. Concurrent cases must not disturb each other. An exclusive case may change a node
//! or a cluster-scoped object, and undoes what would disturb the later cases.
//! `ORLOP_CASE=TEXT` selects the cases whose names contain TEXT.

use super::Cluster;
use anyhow::{Context, Result, anyhow, ensure};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use std::{env, fs, thread};

/// Enough to work while other cases wait, and few enough to leave CPU time for other tests.
const CONCURRENT_CASES: usize = 3;

/// What is deleted after an exclusive case. The case itself deletes controllers that would create pods again.
const LEFTOVERS: &str = "pods,services,ingresses";

/// A name, and a function that gets the cluster with its own default namespace.
pub type Case = (&'static str, fn(&Cluster) -> Result<()>);

/// Makes an array of [`Case`]s from functions.
#[macro_export]
macro_rules! cases {
    ($($case:path),* $(,)?) => {
        [$((stringify!($case), $case as fn(&$crate::Cluster) -> anyhow::Result<()>)),*]
    };
}

fn selected(cases: &[Case]) -> Vec<Case> {
    let filter = env::var("ORLOP_CASE").unwrap_or_default();
    cases.iter().filter(|(name, _)| name.contains(&filter)).copied().collect()
}

impl Cluster {
    /// Runs the cases concurrently, starting them in the given order, and prints the result of each.
    ///
    /// # Errors
    /// Names the cases that failed.
    pub fn run_cases(&self, cases: &[Case]) -> Result<()> {
        let cases = selected(cases);

        let next = AtomicUsize::new(0);
        let run_some = || {
            let mut failed = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let Some(case) = cases.get(number) else { return failed };
                if !self.passes(case, &format!("case-{number}")) {
                    failed.push(case.0);
                }
            }
        };
        let failed: Vec<_> = thread::scope(|scope| {
            let threads = [(); CONCURRENT_CASES].map(|()| scope.spawn(run_some));
            threads.into_iter().flat_map(|thread| thread.join().unwrap_or_else(|_| vec!["?"])).collect()
        });

        ensure!(failed.is_empty(), "these cases failed: {}", failed.join(", "));
        Ok(())
    }

    /// Runs the cases one at a time, and deletes the pods and Services of each before the next one starts.
    ///
    /// # Errors
    /// Stops at the first case that fails, because it has not undone its changes.
    pub fn run_exclusive_cases(&self, cases: &[Case]) -> Result<()> {
        for (number, case) in selected(cases).iter().enumerate() {
            let namespace = format!("exclusive-{number}");
            ensure!(self.passes(case, &namespace), "the case {} failed", case.0);

            // Deleting the namespace would take five seconds longer.
            self.kubectl(&["delete", LEFTOVERS, "--all", "--now", "--timeout=60s", "-n", &namespace])
                .context(case.0)?;
        }
        Ok(())
    }

    /// The default namespace of kubectl and of API clients.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.case_namespace.as_deref().unwrap_or("default")
    }

    fn passes(&self, (name, case): &Case, namespace: &str) -> bool {
        let begin = Instant::now();
        let run = AssertUnwindSafe(|| case(&self.in_new_namespace(namespace)?));
        let result = catch_unwind(run).unwrap_or_else(|_| Err(anyhow!("it panicked")));

        match &result {
            Ok(()) => println!("{name} passed in {:.1?}", begin.elapsed()),
            Err(error) => eprintln!("=== {name} failed in the namespace {namespace}: {error:?}\n"),
        }
        result.is_ok()
    }

    fn in_new_namespace(&self, namespace: &str) -> Result<Self> {
        let cluster = Self {
            containerd: None,
            netns: self.netns.clone(),
            dir: self.dir.clone(),
            case_namespace: Some(namespace.to_owned()),
            args: self.args.clone(),
            server: None,
            server_url: self.server_url.clone(),
            time_to_serve: self.time_to_serve,
        };
        fs::copy(self.kubeconfig(), cluster.kubeconfig())?;
        cluster.kubectl(&["config", "set-context", "--current", "--namespace", namespace])?;

        // Every pod needs both.
        cluster.kubectl(&["create", "namespace", namespace])?;
        for [kind, name] in [["serviceaccount", "default"], ["configmap", "kube-root-ca.crt"]] {
            cluster.wait_for(&[kind, name], "{.metadata.name}", name)?;
        }
        Ok(cluster)
    }
}
