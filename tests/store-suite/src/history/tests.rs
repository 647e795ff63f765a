//! The checkers detect each kind of violation.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A put, a read, a put with a lease, and the expiry of that lease.
fn sound() -> History {
    let at = |n| Moment(n, SECOND * n as u32);
    let (a, b): (Change, Change) = ((key(0), Some("a".into())), (key(1), Some("b".into())));
    let write = |change: &Change, lease| Asked::Write { change: change.clone(), if_revision: Some(0), lease };
    let state = State::from([(key(0), ("a".into(), 1))]);
    let calls = [
        (write(&a, 0), Told::Written { revision: 1, changed: true }),
        (Asked::Read, Told::State { revision: 1, state }),
        (write(&b, 7), Told::Nothing),
    ];
    let calls = (0..).zip(calls).map(|(n, (asked, told))| Call {
        asked,
        told,
        begun: at(2 * n),
        ended: at(2 * n + 1),
    });
    let batches = vec![(at(6), 2, vec![(1, a), (2, b)]), (at(9), 3, vec![(3, (key(1), None))])];
    let watch = Watch { span: Span::all(), after: 0, batches };
    History {
        calls: calls.collect(),
        watches: vec![watch; 2],
        promised: [(7, SECOND * 9)].into(),
        moments: 9,
    }
}

#[test]
fn violations_are_detected() {
    assert_eq!(sound().check(Duration::ZERO), Ok(()));
    type Fault = fn(&mut History);
    let faults: [(Fault, &str); 10] = [
        (|h| h.calls[1].told = Told::State { revision: 0, state: State::new() }, "began after revision 1"),
        (|h| h.calls[1].told = Told::State { revision: 1, state: State::new() }, "do not explain"),
        (|h| h.calls[2].told = Told::Written { revision: 4, changed: true }, "do not explain"),
        (|h| h.calls[0].told = Told::Written { revision: 0, changed: false }, "do not explain"),
        (|h| h.calls[2].told = Told::Refused, "nobody asked"),
        (|h| h.calls[2].begun.0 = 7, "nobody asked"),
        (|h| _ = h.watches[1].batches[0].2.remove(0), "watch 1 has"),
        (|h| h.watches[1].batches[1].2.insert(0, (2, (key(1), Some("b".into())))), "watch 1 has"),
        (|h| h.watches[1].batches[0].2.reverse(), "watch 1 has"),
        (|h| _ = h.promised.insert(7, SECOND * 10), "was promised"),
    ];
    for (number, (fault, said)) in faults.into_iter().enumerate() {
        let mut history = sound();
        fault(&mut history);
        let verdict = history.check(Duration::ZERO);
        assert!(verdict.as_ref().is_err_and(|why| why.contains(said)), "{number}: {verdict:?}");
    }
}
