//! The report as text for a terminal.

use super::{Report, metrics};
use std::fmt::Write;

impl Report {
    /// Returns a table with one column for each variant.
    #[must_use]
    pub fn table(&self) -> String {
        let rows = metrics::of(self);
        let width = |text: &str| text.chars().count();
        let first = rows.iter().map(|row| width(&row.name) + 2).max().unwrap_or(0);
        let column = |at: usize| {
            rows.iter().filter_map(|row| row.texts.get(at)).map(|text| width(text)).max().unwrap_or(0)
        };
        let widths: Vec<usize> =
            self.variants.iter().enumerate().map(|(at, it)| column(at).max(width(&it.name))).collect();
        let line = |name: &str, cells: Vec<&String>| {
            cells.iter().zip(&widths).fold(format!("{name:first$}"), |mut line, (cell, width)| {
                _ = write!(line, "   {cell:>width$}");
                line
            })
        };
        let mut lines =
            vec![self.summary(), String::new(), line("", self.variants.iter().map(|it| &it.name).collect())];
        for section in rows.chunk_by(|a, b| a.section == b.section) {
            lines.extend(section.first().map(|row| row.section.clone()));
            lines.extend(
                section.iter().map(|row| line(&format!("  {}", row.name), row.texts.iter().collect())),
            );
        }
        let remarks = self.remarks();
        lines.extend((!remarks.is_empty()).then(String::new));
        lines.extend(remarks);
        // Names and plugins' messages must not control the terminal.
        lines.iter().map(|line| line.replace(char::is_control, "\u{fffd}") + "\n").collect()
    }
}
