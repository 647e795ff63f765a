//! Compares schedules with upstream's parser, including its daylight saving time cases.

use super::*;

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn next(schedule: &str, after: &str) -> Option<String> {
    Schedule::parse(schedule).unwrap().next(at(after)).map(|next| next.to_string())
}

#[track_caller]
fn check(schedule: &str, cases: &[(&str, &str)]) {
    for (after, expected) in cases {
        assert_eq!(next(schedule, after), Some(at(expected).to_string()), "{schedule} after {after}");
    }
}

#[test]
fn fields_ranges_steps_and_names() {
    check(
        "* * * * *",
        &[
            ("2026-01-01T00:00:00Z", "2026-01-01T00:01:00Z"),
            ("2026-01-01T00:00:59.9Z", "2026-01-01T00:01:00Z"),
        ],
    );
    check(
        "*/15 * * * *",
        &[("2012-07-09T14:45:00Z", "2012-07-09T15:00:00Z"), ("2012-07-09T14:59:59Z", "2012-07-09T15:00:00Z")],
    );
    check(
        "20-35/15 * * * *",
        &[("2012-07-09T15:45:00Z", "2012-07-09T16:20:00Z"), ("2012-07-09T16:20:00Z", "2012-07-09T16:35:00Z")],
    );
    check(
        "5/20 * * * ?",
        &[("2012-07-09T15:45:00Z", "2012-07-09T16:05:00Z"), ("2012-07-09T16:25:00Z", "2012-07-09T16:45:00Z")],
    );
    check("0 0 * Feb MON", &[("2012-07-09T23:35:00Z", "2013-02-04T00:00:00Z")]);
    check("0 0 29 2 ?", &[("2012-07-09T23:35:00Z", "2016-02-29T00:00:00Z")]);
    check("30 6-16/4 * * 1-5", &[("2026-01-02T14:30:00Z", "2026-01-05T06:30:00Z")]);
    check("1,3,,5 0 1 1 *", &[("2026-01-01T00:03:00Z", "2026-01-01T00:05:00Z")]);
}

#[test]
fn one_of_two_restricted_days_is_enough() {
    // The 15th is a Sunday.
    let both =
        [("2012-07-14T00:00:00Z", "2012-07-15T00:00:00Z"), ("2012-07-15T00:00:00Z", "2012-07-20T00:00:00Z")];
    check("0 0 1,15 * Fri", &both);
    check("0 0 1,15 * *", &[("2012-07-15T00:00:00Z", "2012-08-01T00:00:00Z")]);
    check("0 0 * * Fri", &[("2012-07-14T00:00:00Z", "2012-07-20T00:00:00Z")]);
    // A star with a step also counts as a restriction.
    check(
        "0 0 */10 * Sun",
        &[("2012-07-11T00:00:00Z", "2012-07-15T00:00:00Z"), ("2012-07-15T00:00:00Z", "2012-07-21T00:00:00Z")],
    );
}

#[test]
fn predefined_schedules() {
    let after = "2026-03-04T05:06:07.5Z";
    for (name, expected) in [
        ("@yearly", "2027-01-01T00:00:00Z"),
        ("@annually", "2027-01-01T00:00:00Z"),
        ("@monthly", "2026-04-01T00:00:00Z"),
        ("@weekly", "2026-03-08T00:00:00Z"),
        ("@daily", "2026-03-05T00:00:00Z"),
        ("@midnight", "2026-03-05T00:00:00Z"),
        ("@hourly", "2026-03-04T06:00:00Z"),
        ("@every 1h30m", "2026-03-04T06:36:07Z"),
        ("@every 10ms", "2026-03-04T05:06:08Z"),
    ] {
        check(name, &[(after, expected)]);
    }
}

#[test]
fn daylight_saving_time_skips_or_repeats_a_run() {
    let new_york = |fields: &str| format!("TZ=America/New_York {fields}");
    check(&new_york("30 2 11 Mar ?"), &[("2012-03-11T00:00:00-05:00", "2013-03-11T02:30:00-04:00")]);
    check(
        &new_york("0 * * * ?"),
        &[
            ("2012-03-11T00:00:00-05:00", "2012-03-11T01:00:00-05:00"),
            ("2012-03-11T01:00:00-05:00", "2012-03-11T03:00:00-04:00"),
            ("2012-11-04T00:00:00-04:00", "2012-11-04T01:00:00-04:00"),
            ("2012-11-04T01:00:00-04:00", "2012-11-04T01:00:00-05:00"),
            ("2012-11-04T01:00:00-05:00", "2012-11-04T02:00:00-05:00"),
        ],
    );
    check(&new_york("0 2 * * ?"), &[("2012-03-11T00:00:00-05:00", "2012-03-12T02:00:00-04:00")]);
    check(&new_york("0 1 * * ?"), &[("2012-11-04T01:00:00-05:00", "2012-11-05T01:00:00-05:00")]);
    // Midnight does not exist on the day on which daylight saving time begins.
    check(
        "CRON_TZ=America/Sao_Paulo 0 9 10 * ?",
        &[("2018-10-17T05:00:00-04:00", "2018-11-10T06:00:00-05:00")],
    );
    check(
        "CRON_TZ=America/Sao_Paulo 0 9 22 * ?",
        &[("2018-02-14T05:00:00-05:00", "2018-02-22T07:00:00-05:00")],
    );
    check("TZ=Asia/Kolkata 30 9 * * *", &[("2026-01-01T00:00:00Z", "2026-01-01T04:00:00Z")]);
}

#[test]
fn an_impossible_date_has_no_next_run() {
    for never in ["0 0 31 2 *", "0 0 30 Feb ?", "59 23 31 Apr ?", ", * * * *"] {
        assert_eq!(next(never, "2012-07-09T23:35:00Z"), None, "{never}");
    }
}

#[test]
fn error_messages_match_upstream() {
    for (schedule, why) in [
        ("", "empty spec string"),
        ("bad", "expected exactly 5 fields, found 1: [bad]"),
        ("* * * * * *", "expected exactly 5 fields, found 6: [* * * * * *]"),
        ("60 * * * *", "end of range (60) above maximum (59): 60"),
        ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("5-2 * * * *", "beginning of range (5) beyond end of range (2): 5-2"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("1/2/3 * * * *", "too many slashes: 1/2/3"),
        ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
        ("* * * * 7", "end of range (7) above maximum (6): 7"),
        ("@reboot", "unrecognized descriptor: @reboot"),
        ("@every 1d", "failed to parse duration @every 1d: time: unknown unit \"d\" in duration \"1d\""),
        ("TZ=Nowhere * * * * *", "provided bad location Nowhere: unknown time zone Nowhere"),
        ("TZ=0", "invalid schedule format: nothing follows the name of the time zone"),
    ] {
        assert_eq!(Schedule::parse(schedule).unwrap_err().to_string(), why, "{schedule}");
    }
}
