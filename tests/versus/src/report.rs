//! Collects the samples of all rounds, and renders their medians as a Markdown table.

use crate::cluster::Cost;
use crate::options::System;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// One result of one system in one round.
pub(crate) struct Sample {
    label: String,
    value: f64,
    higher_is_better: bool,
    /// The load generator's CPU time, in the unit of `value`.
    generator: Option<f64>,
}

impl Sample {
    /// A time or a size.
    pub(crate) fn amount(label: &str, value: f64) -> Self {
        Self { label: label.to_owned(), value, higher_is_better: false, generator: None }
    }

    /// Objects per second.
    pub(crate) fn rate(label: &str, cost: &Cost, count: usize) -> Self {
        Self { higher_is_better: true, ..Self::amount(label, count as f64 / cost.elapsed.as_secs_f64()) }
    }

    /// Milliseconds of CPU time, divided by `count`.
    pub(crate) fn cpu(label: &str, cost: &Cost, count: usize) -> Self {
        let each = |time: Duration| time.as_secs_f64() * 1000.0 / count as f64;
        Self { generator: Some(each(cost.generator_cpu)), ..Self::amount(label, each(cost.server_cpu)) }
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.label, number(self.value))
    }
}

#[derive(Default)]
pub(crate) struct Report {
    /// The labels of the rows, in the order of their first samples.
    labels: Vec<String>,
    samples: BTreeMap<System, Vec<Sample>>,
}

impl Report {
    pub(crate) fn add(&mut self, system: System, sample: Sample) {
        if !self.labels.contains(&sample.label) {
            self.labels.push(sample.label.clone());
        }
        self.samples.entry(system).or_default().push(sample);
    }

    /// The medians, and the load generator's CPU time.
    pub(crate) fn table(&self) -> String {
        let mut header = self.header();
        header.push(format!("Generator's CPU time: {}", self.systems().join("; ")));

        self.render(&header, |label| {
            let medians = self.samples.values().map(|samples| median_sample(samples, label));
            let generator: Vec<_> = medians.filter_map(|sample| sample.generator).map(number).collect();
            let mut cells = self.row(label);
            cells.push(generator.join("; "));
            cells
        })
    }

    /// The medians, each with the lowest and the highest value.
    pub(crate) fn table_with_ranges(&self) -> String {
        self.render(&self.header(), |label| {
            let mut cells = self.row(label);
            for (median, samples) in cells.iter_mut().skip(1).zip(self.samples.values()) {
                *median = format!("{median} ({})", range(samples, label));
            }
            cells
        })
    }

    fn systems(&self) -> Vec<String> {
        self.samples.keys().map(|system| format!("{system:?}")).collect()
    }

    fn header(&self) -> Vec<String> {
        let mut header = vec!["Measurement".to_owned()];
        header.extend(self.systems());
        if self.samples.len() > 1 {
            header.push("Ratio".to_owned());
        }
        header
    }

    fn render(&self, header: &[String], row: impl Fn(&str) -> Vec<String>) -> String {
        let line = |cells: &[String]| format!("| {} |", cells.join(" | "));
        let mut lines = vec![line(header), format!("|{}", "---|".repeat(header.len()))];
        lines.extend(self.labels.iter().map(|label| line(&row(label))));
        lines.join("\n")
    }

    /// A ratio above 1 means that Orlop is better.
    fn row(&self, label: &str) -> Vec<String> {
        let medians: Vec<_> = self.samples.values().map(|samples| median_sample(samples, label)).collect();
        let mut cells = vec![label.to_owned()];
        cells.extend(medians.iter().map(|sample| number(sample.value)));

        if let [orlop, kubernetes] = medians.as_slice() {
            let ratio = orlop.value / kubernetes.value;
            cells.push(format!("{:.1}", if orlop.higher_is_better { ratio } else { ratio.recip() }));
        }
        cells
    }
}

fn range(samples: &[Sample], label: &str) -> String {
    let values = || samples.iter().filter(|sample| sample.label == label).map(|sample| sample.value);
    let lowest = values().fold(f64::INFINITY, f64::min);
    let highest = values().fold(0.0, f64::max);
    format!("{}–{}", number(lowest), number(highest))
}

fn median_sample(samples: &[Sample], label: &str) -> Sample {
    let rounds = || samples.iter().filter(|sample| sample.label == label);
    Sample {
        label: label.to_owned(),
        value: median(rounds().map(|sample| sample.value).collect()),
        higher_is_better: rounds().any(|sample| sample.higher_is_better),
        generator: rounds().map(|sample| sample.generator).collect::<Option<_>>().map(median),
    }
}

/// NaN if there are no values.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        count => values[(count - 1) / 2].midpoint(values[count / 2]),
    }
}

/// Formats a positive number with thousands separators, and with decimals only if it is small.
fn number(value: f64) -> String {
    match value {
        ..10.0 => format!("{value:.2}"),
        10.0..100.0 => format!("{value:.1}"),
        _ => grouped(value.round() as usize),
    }
}

pub(crate) fn grouped(value: usize) -> String {
    if value < 1000 { value.to_string() } else { format!("{},{:03}", grouped(value / 1000), value % 1000) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_round(report: &mut Report, system: System, seconds: u64) {
        let elapsed = Duration::from_secs(seconds);
        let cost = Cost { elapsed, server_cpu: elapsed * 2, generator_cpu: elapsed / 10 };
        report.add(system, Sample::rate("rate", &cost, 4000));
        report.add(system, Sample::cpu("CPU", &cost, 4000));
    }

    #[test]
    fn ratios_of_medians_are_above_one_where_orlop_is_better() {
        let mut report = Report::default();
        for seconds in [9, 1, 2] {
            add_round(&mut report, System::Kubernetes, seconds * 10);
            add_round(&mut report, System::Orlop, seconds);
        }
        report.add(System::Orlop, Sample::amount("memory", 200.0));
        report.add(System::Kubernetes, Sample::amount("memory", 100.0));

        let expected = "\
| Measurement | Orlop | Kubernetes | Ratio | Generator's CPU time: Orlop; Kubernetes |
|---|---|---|---|---|
| rate | 2,000 | 200 | 10.0 |  |
| CPU | 1.00 | 10.0 | 10.0 | 0.05; 0.50 |
| memory | 200 | 100 | 0.5 |  |";
        assert_eq!(report.table(), expected);
    }

    #[test]
    fn each_median_has_its_own_range() {
        let mut report = Report::default();
        for seconds in [8, 1, 2] {
            add_round(&mut report, System::Kubernetes, seconds * 10);
            add_round(&mut report, System::Orlop, seconds);
        }

        let expected = "\
| Measurement | Orlop | Kubernetes | Ratio |
|---|---|---|---|
| rate | 2,000 (500–4,000) | 200 (50.0–400) | 10.0 |
| CPU | 1.00 (0.50–4.00) | 10.0 (5.00–40.0) | 10.0 |";
        assert_eq!(report.table_with_ranges(), expected);
    }

    #[test]
    fn one_system_has_no_ratio() {
        let mut report = Report::default();
        add_round(&mut report, System::Kubernetes, 2);
        add_round(&mut report, System::Kubernetes, 10);

        let expected = "\
| Measurement | Kubernetes | Generator's CPU time: Kubernetes |
|---|---|---|
| rate | 1,200 |  |
| CPU | 3.00 | 0.15 |";
        assert_eq!(report.table(), expected);
    }
}
