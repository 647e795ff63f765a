use super::*;
use orlop_batch::UsageRecord;
use orlop_queue_admin::usage::Dimension::{Day, Month, Queue, User, Year};
use serde_json::{Value, json};

/// The first day that is kept by itself is 2026-10-26.
const NOW: &str = "2026-12-27T06:00:00Z";

fn record(queue: &str, user: &str, days: &[(&str, f64)]) -> Value {
    let days: Vec<_> = days.iter().map(|(date, cpu)| json!({"date": date, "hours": {"cpu": cpu}})).collect();
    json!({"queue": queue, "user": user, "asOf": NOW, "days": days})
}

fn report(records: &[Value], by: &[Dimension], from: &str, to: &str) -> Result<Report> {
    let records: Vec<UsageRecord> = serde_json::from_value(records.into()).unwrap();
    let query = Query::new(by, days(from).ok().map(|it| it.0), days(to).ok().map(|it| it.1))?;
    query.report(&records, NOW.parse().unwrap())
}

fn history() -> [Value; 2] {
    [
        record(
            "gpu",
            "ann",
            &[("2025-12-01", 1.0), ("2026-10-01", 2.0), ("2026-10-26", 4.0), ("2026-12-02", 8.0)],
        ),
        record("cpu", "ann", &[("2026-12-03", 16.0)]),
    ]
}

#[test]
fn usage_is_summed_by_the_chosen_columns() {
    let expected = [
        "PERIOD    USER   CPU HOURS",
        "2026-10   ann    6.00",
        "2026-12   ann    24.00",
        "TOTAL            30.00",
    ];
    assert_eq!(table(&report(&history(), &[User, Month], "2026", "").unwrap()), expected);
    let by_year = json!(report(&history(), &[Year, Queue], "", "2026-12-02").unwrap().rows);
    let row = |year, cpu| json!({"period": year, "queue": "gpu", "hours": {"cpu": cpu}});
    assert_eq!(by_year, json!([row("2025", 1.0), row("2026", 14.0)]));
}

#[test]
fn running_jobs_count_up_to_now_on_each_day() {
    let allocated = json!({"cpu": "500m", "memory": "2Gi", "nvidia.com/gpu": "4"});
    let records = [json!({"asOf": "2026-12-26T23:00:00Z", "allocated": allocated})];
    let expected = [
        "PERIOD       CPU HOURS   NVIDIA.COM/GPU HOURS   MEMORY GIB-HOURS",
        "2026-12-26   0.50        4.00                   2.00",
        "2026-12-27   3.00        24.00                  12.00",
        "TOTAL        3.50        28.00                  14.00",
    ];
    assert_eq!(table(&report(&records, &[Day], "", "").unwrap()), expected);
}

#[test]
fn names_stay_text_in_a_spreadsheet() {
    let records = ["\n=1+1", "@a,\"b\"", "x\u{1b}[2J"].map(|user| record("q", user, &[("2026-12-01", 0.5)]));
    let expected =
        [r#""user","cpu hours""#, r#""'=1+1",0.500000"#, r#""'@a,""b""",0.500000"#, r#""x [2J",0.500000"#];
    assert_eq!(
        csv(&report(&records, &[User], "", "").unwrap()).unwrap().lines().collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn a_month_or_a_year_stands_for_all_its_days() {
    for (text, first, last) in [("2026-02", "2026-02-01", "2026-02-28"), ("2026", "2026-01-01", "2026-12-31")]
    {
        assert_eq!(days(text).unwrap(), (first.parse().unwrap(), last.parse().unwrap()));
    }
}

#[test]
fn invalid_dates_are_rejected() {
    for text in ["", "26", "2026-13", "2026-02-30", "2026-1-1", "2026-01-01T00", "last"] {
        assert!(days(text).is_err(), "{text}");
    }
}
