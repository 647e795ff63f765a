//! Where the time of a test run goes: printed at its end, and kept in `target/orlop/timings.txt`.

use crate::artifacts;
use crate::shell::root;
use anyhow::Result;
use std::fs;
use std::sync::{Mutex, PoisonError};
use std::time::{Instant, SystemTime};

const SLOWEST_TESTS: usize = 10;

static STEPS: Mutex<Vec<(String, Instant)>> = Mutex::new(Vec::new());

/// Starts a step, which lasts until the next one. Steps of other threads count towards that of the main thread.
pub(crate) fn begin(what: &str) {
    if std::thread::current().name() == Some("main") {
        STEPS.lock().unwrap_or_else(PoisonError::into_inner).push((what.to_owned(), Instant::now()));
    }
}

/// Runs `work`, and reports its steps whether it succeeds or not.
pub(crate) fn reported(work: impl FnOnce() -> Result<()>) -> Result<()> {
    let (start, started_at) = (Instant::now(), SystemTime::now());
    let result = work();
    let steps = STEPS.lock().unwrap_or_else(PoisonError::into_inner).clone();
    if steps.is_empty() {
        return result;
    }
    let ends = steps.iter().skip(1).map(|(_, begin)| *begin).chain([Instant::now()]);
    let mut report = String::from("seconds  step\n");
    for ((what, begin), end) in steps.iter().zip(ends) {
        report += &format!("{:7}  {what}\n", (end - *begin).as_secs());
    }
    report += &format!("{:7}  total\n", start.elapsed().as_secs());

    let junit = root().join("target/nextest/default/junit.xml");
    if fs::metadata(&junit).and_then(|file| file.modified()).is_ok_and(|written| written > started_at) {
        report += "\nseconds  slowest tests\n";
        for (seconds, name) in slowest(&fs::read_to_string(junit).unwrap_or_default()) {
            report += &format!("{seconds:7.0}  {name}\n");
        }
    }
    eprint!("\n{report}");
    let kept = fs::create_dir_all(artifacts::directory())
        .and_then(|()| fs::write(artifacts::directory().join("timings.txt"), report));
    result.and(kept.map_err(Into::into))
}

/// The longest tests of nextest's JUnit report.
fn slowest(junit: &str) -> Vec<(f64, String)> {
    let test = |element: &str| {
        let attribute = |name: &str| element.split_once(&format!(" {name}=\""))?.1.split('"').next();
        Some((
            attribute("time")?.parse().ok()?,
            format!("{} {}", attribute("classname")?, attribute("name")?),
        ))
    };
    let mut tests: Vec<(f64, String)> = junit.split("<testcase").skip(1).filter_map(test).collect();
    tests.sort_by(|a, b| b.0.total_cmp(&a.0));
    tests.truncate(SLOWEST_TESTS);
    tests
}

#[cfg(test)]
mod tests {
    #[test]
    fn tests_are_listed_longest_first() {
        let junit = r#"<testsuite name="s" time="99"><testcase name="a" classname="s" timestamp="t" time="1.5"></testcase>
            <testcase name="b" classname="s" timestamp="t" time="20.000"/></testsuite>"#;
        assert_eq!(super::slowest(junit), [(20.0, "s b".to_owned()), (1.5, "s a".to_owned())]);
    }
}
