//! Tables with a header: delimited by any common character, or in columns of fixed width under a line of dashes.

mod unquoted;

use super::InputError;

const DELIMITERS: [char; 5] = ['|', ',', ';', '\t', ' '];
/// The number of lines in which the header is searched, because titles and shell prompts can precede it.
const MAX_PREAMBLE: usize = 50;

/// A header and where it was found.
struct Header {
    /// The zero-based line.
    line: usize,
    delimiter: char,
    names: Vec<String>,
}

/// Ignores case, spaces and punctuation.
fn normalize(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

fn find_header(text: &str, columns: &[&str]) -> Option<Header> {
    let columns: Vec<String> = columns.iter().map(|column| normalize(column)).collect();
    let lines = text.lines().take(MAX_PREAMBLE).enumerate();
    lines
        .filter(|(_, line)| line.len() < 1 << 16 && !line.contains(": ") && !line.contains("sacct "))
        .find_map(|(line, header)| {
            DELIMITERS.into_iter().find_map(|delimiter| {
                let names = header.split(delimiter).map(normalize);
                let names: Vec<String> = names.filter(|name| delimiter != ' ' || !name.is_empty()).collect();
                // A sentence in a comment is not a header, so fixed-width columns need their line of dashes.
                let is_underlined = || text.lines().nth(line + 1).is_some_and(|next| next.starts_with("--"));
                let is_header = names.len() > 1 && names.iter().any(|name| columns.contains(name));
                (is_header && (delimiter != ' ' || is_underlined())).then_some(Header {
                    line,
                    delimiter,
                    names,
                })
            })
        })
}

/// Whether the text is a table with this column.
pub(super) fn has_column(text: &str, column: &str) -> bool {
    find_header(text, &[column]).is_some()
}

/// See the module.
pub(super) struct Table<'a> {
    text: &'a str,
    header: Header,
}

/// A column that the table has.
#[derive(Clone, Copy)]
pub(super) struct Column {
    at: usize,
    pub(super) name: &'static str,
}

/// A row, with as many cells as the header.
pub(super) struct Row<'a> {
    pub(super) line: u64,
    cells: &'a [&'a str],
}

impl<'a> Table<'a> {
    /// Finds the header, which is the first line with one of `columns`.
    pub(super) fn new(text: &'a str, columns: &[&str]) -> Result<Self, InputError> {
        let missing =
            || InputError::new(format!("there is no header line with the column {}", columns.join(" or ")));
        Ok(Self { text, header: find_header(text, columns).ok_or_else(missing)? })
    }

    /// Returns the first of these columns that exists.
    pub(super) fn optional(&self, names: &[&'static str]) -> Option<Column> {
        names.iter().find_map(|name| {
            let wanted = normalize(name);
            Some(Column { at: self.header.names.iter().position(|other| *other == wanted)?, name })
        })
    }

    /// Like [`Self::optional`]. `advice` completes the error.
    pub(super) fn required(&self, names: &[&'static str], advice: &str) -> Result<Column, InputError> {
        self.optional(names)
            .ok_or_else(|| self.error(format!("the header has no column {}{advice}", names.join(" or "))))
    }

    /// Returns an error about the header.
    pub(super) fn error(&self, problem: String) -> InputError {
        InputError::at(self.header.line as u64 + 1, problem)
    }

    /// Calls `visit` for each row. Empty rows, comments, repeated headers and totals are skipped.
    pub(super) fn each(
        &self,
        mut visit: impl FnMut(&Row<'_>) -> Result<(), InputError>,
    ) -> Result<(), InputError> {
        self.each_unchecked(|row| self.check_width(row).and_then(|()| visit(row)))
    }

    /// Like [`Self::each`], but values in `text_columns` can contain an unquoted `|`. `read` can be called several times
    /// for a row, and `keep` once.
    pub(super) fn each_unquoted<T: PartialEq>(
        &self,
        text_columns: &[Column],
        read: impl Fn(&Row<'_>) -> Result<T, InputError>,
        mut keep: impl FnMut(T),
    ) -> Result<(), InputError> {
        let width = self.header.names.len();
        let mut positions: Vec<usize> = text_columns.iter().map(|column| column.at).collect();
        positions.sort_unstable();

        self.each_unchecked(|row| {
            if self.header.delimiter == '|'
                && row.cells.len() > width
                && let Some(value) = unquoted::read(row, width, &positions, &read)?
            {
                keep(value);
                return Ok(());
            }

            self.check_width(row)?;
            read(row).map(&mut keep)
        })
    }

    fn check_width(&self, Row { line, cells }: &Row<'_>) -> Result<(), InputError> {
        let Header { delimiter, names, .. } = &self.header;
        let expected = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        if cells.len() < expected || cells.iter().skip(names.len()).any(|cell| !cell.is_empty()) {
            let problem = format!(
                "the row has {} fields and the header has {expected}; it is cut off, or a value contains {delimiter:?}",
                cells.len()
            );
            return Err(InputError::at(*line, problem));
        }
        Ok(())
    }

    fn each_unchecked(
        &self,
        mut visit: impl FnMut(&Row<'_>) -> Result<(), InputError>,
    ) -> Result<(), InputError> {
        let Header { line: first, delimiter, names } = &self.header;
        let mut row = |line: u64, cells: &[&str]| {
            let is_header = cells.iter().zip(names).all(|(cell, name)| normalize(cell) == *name);
            let is_rule = |cell: &&str| cell.bytes().all(|b| b == b'-');
            let first = cells.first().copied().unwrap_or_default();
            let is_total = ["total", "totals", "sum"].iter().any(|word| first.eq_ignore_ascii_case(word));
            if is_header || is_total || cells.iter().all(is_rule) || first.starts_with(['#', '`']) {
                return Ok(());
            }
            visit(&Row { line, cells })
        };
        let start: usize = self.text.split_inclusive('\n').take(first + 1).map(str::len).sum();
        let (body, offset) = (self.text.get(start..).unwrap_or_default(), *first as u64 + 1);
        if *delimiter == ' ' {
            let widths: Vec<usize> =
                body.lines().next().unwrap_or_default().split_whitespace().map(str::len).collect();
            return body
                .lines()
                .zip(offset + 1..)
                .try_for_each(|(text, line)| row(line, &split_fixed(text, &widths)));
        }
        let mut reader = csv::ReaderBuilder::new()
            .delimiter(*delimiter as u8)
            // sacct does not quote, so a quotation mark in a job's name is only a character.
            .quoting(*delimiter != '|' || body.starts_with('"'))
            .has_headers(false)
            .flexible(true)
            .from_reader(body.as_bytes());
        let mut record = csv::StringRecord::new();
        while reader.read_record(&mut record).map_err(InputError::new)? {
            let position = record.position().map_or((0, 0), |position| (position.line(), position.byte()));
            // The reader's position is that of the empty lines before the record.
            let rest = usize::try_from(position.1).ok().and_then(|byte| body.get(byte..)).unwrap_or_default();
            let line = offset + position.0 + rest.bytes().take_while(|b| *b == b'\n').count() as u64;
            row(line, &record.iter().map(str::trim).collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// Splits a line into columns of these widths, with one space between them.
///
/// sacct pads to a number of bytes. In a line that was converted from Latin-1, or that an editor has aligned, characters count instead.
fn split_fixed<'a>(line: &'a str, widths: &[usize]) -> Vec<&'a str> {
    let split = |offset: fn(&str, usize) -> usize| {
        let mut rest = line;
        let next = |width: &usize| {
            let cell;
            (cell, rest) = rest.split_at(offset(rest, width + 1));
            cell
        };
        widths.iter().map(next).collect::<Vec<_>>()
    };
    let by_bytes = split(str::floor_char_boundary);
    let by_characters = split(|text, count| text.char_indices().nth(count).map_or(text.len(), |(at, _)| at));

    // The right reading covers the line, and ends each column with a space.
    let errors = |cells: &Vec<&str>| {
        let is_short = cells.iter().map(|cell| cell.len()).sum::<usize>() < line.trim_end().len();
        cells.iter().rev().skip(1).filter(|cell| !cell.ends_with(' ')).count() + usize::from(is_short)
    };
    std::cmp::min_by_key(by_bytes, by_characters, errors).into_iter().map(str::trim).collect()
}

impl Row<'_> {
    pub(super) fn text(&self, column: Column) -> &str {
        self.cells.get(column.at).copied().unwrap_or_default()
    }

    /// Returns an error about a cell. `expected` describes a valid value.
    pub(super) fn error(&self, column: Column, expected: &str) -> InputError {
        let value: String = self.text(column).chars().take(60).collect();
        InputError::at(self.line, format!("{} is {value:?}; expected {expected}", column.name))
    }

    /// Reads a whole number from 0 to `max`, also as `4000.0` or `4E+03`. `4.000` is ambiguous, and is rejected.
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates, and the range is checked")]
    pub(super) fn count(&self, column: Column, max: i64) -> Result<i64, InputError> {
        let text = self.text(column);
        let scientific =
            || text.parse::<f64>().ok().filter(|number| text.contains(['e', 'E']) && number.fract() == 0.0);
        let count = text
            .strip_suffix(".0")
            .unwrap_or(text)
            .parse()
            .ok()
            .or_else(|| scientific().map(|number| number as i64));
        count
            .filter(|count| (0..=max).contains(count))
            .ok_or_else(|| self.error(column, &format!("a whole number from 0 to {max}, without separators")))
    }
}
