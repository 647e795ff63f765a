//! The report as one HTML page, without scripts or external files.

use super::Report;
use super::chart::Chart;
use super::metrics;
use crate::meter::{Outcome, Point};
use orlop_responses::simulation::Unit;
use std::fmt::{self, Write};

const STYLE: &str = include_str!("style.css");

/// Text that is safe in an element or a quoted attribute.
pub(super) struct Escaped<'a>(pub(super) &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '<' | '>' | '&' | '"' | '\'' => write!(f, "&#{};", u32::from(c)),
            c => f.write_char(c),
        })
    }
}

impl Report {
    /// Returns a page with the table, and with charts of each variant's first run.
    #[must_use]
    pub fn html(&self) -> String {
        let mut page = String::new();
        // Writing to a string cannot fail.
        _ = self.write_html(&mut page);
        page
    }

    fn write_html(&self, page: &mut String) -> fmt::Result {
        writeln!(page, "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">")?;
        writeln!(page, r#"<meta name="viewport" content="width=device-width, initial-scale=1">"#)?;
        writeln!(
            page,
            r#"<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">"#
        )?;
        writeln!(
            page,
            "<title>Simulation of {}</title>\n<style>\n{STYLE}</style>\n<main>",
            Escaped(&self.input)
        )?;
        writeln!(page, "<h1>Orlop simulation</h1>\n<p>{}</p>", Escaped(&self.summary()))?;
        self.remarks()
            .iter()
            .try_for_each(|remark| writeln!(page, r#"<p class="note">{}</p>"#, Escaped(remark)))?;
        let labels = self.variants.iter().enumerate().map(|(number, variant)| {
            let key = format!(r#"<svg class="key" viewBox="0 0 28 8" aria-hidden="true"><path class="line v{number}" d="M0 4H28"/></svg>"#);
            format!("{key} {}", Escaped(&variant.name))
        });
        let labels: Vec<String> = labels.collect();

        write!(page, r#"<div class="columns"><div class="table" tabindex="0"><table><thead><tr><td></td>"#)?;
        labels.iter().try_for_each(|label| write!(page, r#"<th scope="col">{label}</th>"#))?;
        writeln!(page, "</tr></thead>")?;
        for section in metrics::of(self).chunk_by(|a, b| a.section == b.section) {
            let (name, columns) = (section.first().map_or("", |row| &row.section), labels.len() + 1);
            writeln!(
                page,
                r#"<tbody><tr><th scope="rowgroup" colspan="{columns}">{}</th></tr>"#,
                Escaped(name)
            )?;
            for row in section {
                write!(page, r#"<tr><th scope="row">{}</th>"#, Escaped(&row.name))?;
                row.texts.iter().try_for_each(|text| write!(page, "<td>{}</td>", Escaped(text)))?;
                writeln!(page, "</tr>")?;
            }
            writeln!(page, "</tbody>")?;
        }
        write!(page, r#"</table></div><div class="charts"><p class="legend">"#)?;
        labels.iter().try_for_each(|label| write!(page, "<span>{label}</span> "))?;
        writeln!(page, "</p>")?;
        self.charts().iter().try_for_each(|chart| write!(page, "{chart}"))?;
        writeln!(page, "</div></div>\n</main>\n</html>")
    }

    fn charts(&self) -> Vec<Chart> {
        let runs: Vec<&Outcome> = self.variants.iter().filter_map(|variant| variant.runs.first()).collect();
        let over_time = |title: String, unit: Unit, value: &dyn Fn(&Point) -> Option<f64>| {
            let line = |run: &&Outcome| {
                run.series.iter().filter_map(|point| Some((point.seconds, value(point)?))).collect()
            };
            Chart { title, units: (Unit::Seconds, unit), lines: runs.iter().map(line).collect() }
        };
        let percentiles = |run: &&Outcome| {
            (0..).map(|percent| f64::from(percent) / 100.0).zip(run.wait_percentiles.clone()).collect()
        };
        let mut charts = vec![
            over_time("Waiting jobs".to_owned(), Unit::Count, &|point| Some(point.waiting)),
            Chart {
                title: "Wait time by percentile".to_owned(),
                units: (Unit::Share, Unit::Seconds),
                lines: runs.iter().map(percentiles).collect(),
            },
        ];
        for (at, resource) in runs.first().into_iter().flat_map(|run| &run.resources).enumerate() {
            let name = &resource.name;
            charts.push(over_time(format!("Utilisation of {name}"), Unit::Share, &|point| {
                point.utilisation.get(at).copied()
            }));
            charts.push(over_time(format!("Fragmentation of {name}"), Unit::Share, &|point| {
                point.fragmentation.get(at).copied()
            }));
        }
        charts.retain(|chart| chart.lines.iter().flatten().any(|(_, value)| *value > 0.0));
        charts
    }
}
