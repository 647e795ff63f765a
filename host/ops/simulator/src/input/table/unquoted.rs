//! Reads a row whose values contain the delimiter `|`, which `sacct` neither quotes nor escapes.
//!
//! Every way of giving the surplus fields to the text columns is tried. All valid ones must have the same result.

use super::{InputError, Row};

/// The limits for one row.
const MAX_SURPLUS: usize = 256;
const MAX_READINGS: usize = 1024;

/// Returns what `read` makes of a row with more than `width` fields, or `None` if no reading is valid. `text_columns` has
/// the ascending positions of the columns that can contain the delimiter.
pub(super) fn read<T: PartialEq>(
    row: &Row<'_>,
    width: usize,
    text_columns: &[usize],
    read: impl Fn(&Row<'_>) -> Result<T, InputError>,
) -> Result<Option<T>, InputError> {
    let surplus = row.cells.len().saturating_sub(width);
    if surplus > MAX_SURPLUS || text_columns.is_empty() {
        return Ok(None);
    }

    // For each surplus field, an index into `text_columns`, in ascending order.
    let mut owners = vec![0; surplus];
    let mut found = None;
    for _ in 0..MAX_READINGS {
        let extra = |column| owners.iter().filter(|owner| text_columns[**owner] == column).count();
        if let Some(values) = join(row.cells, (0..width).map(extra)) {
            let cells: Vec<&str> = values.iter().map(String::as_str).collect();
            match read(&Row { line: row.line, cells: &cells }) {
                Ok(value) if found.as_ref().is_some_and(|found| *found != value) => break,
                Ok(value) => found = Some(value),
                Err(_) => {}
            }
        }

        let Some(at) = owners.iter().rposition(|owner| owner + 1 < text_columns.len()) else {
            return Ok(found);
        };
        let next = owners[at] + 1;
        owners[at..].fill(next);
    }

    Err(InputError::at(
        row.line,
        "a value contains '|', and its column is ambiguous; export without text columns such as JobName and Comment",
    ))
}

/// Joins each column's field with its extra fields. A time among them shows that two rows have run together.
fn join(mut fields: &[&str], extras: impl Iterator<Item = usize>) -> Option<Vec<String>> {
    let is_time = |field: &&str| field.contains(':') && field.parse::<jiff::civil::DateTime>().is_ok();
    extras
        .map(|extra| {
            let parts = fields.split_off(..=extra)?;
            (extra < 2 || !parts[1..extra].iter().any(is_time)).then(|| parts.join("|"))
        })
        .collect()
}
