//! The columns and cells of server-side Tables.

use crate::json::at;
use crate::strategy::Context;
use serde_json::Value;
use std::borrow::Cow;

/// One column of a server-side Table.
#[derive(Clone, Debug)]
pub struct Column {
    /// Heading.
    pub name: Cow<'static, str>,
    /// `string`, `integer`, `number`, `boolean`, `date`.
    pub r#type: &'static str,
    /// `name` for the first column, else mostly empty.
    pub format: Cow<'static, str>,
    /// A human-readable description for clients.
    pub description: Cow<'static, str>,
    /// 0 is always shown, 1 with `-o wide`.
    pub priority: i32,
}

impl Column {
    /// A string column that is always shown.
    #[must_use]
    pub const fn new(name: &'static str, description: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            r#type: "string",
            format: Cow::Borrowed(""),
            description: Cow::Borrowed(description),
            priority: 0,
        }
    }

    /// Sets the column's type.
    #[must_use]
    pub const fn typed(mut self, r#type: &'static str) -> Self {
        self.r#type = r#type;
        self
    }

    /// Shows the column only with `-o wide`.
    #[must_use]
    pub const fn wide(mut self) -> Self {
        self.priority = 1;
        self
    }
}

/// The first column of every table.
pub const NAME_COLUMN: Column = Column {
    name: Cow::Borrowed("Name"),
    r#type: "string",
    format: Cow::Borrowed("name"),
    description: Cow::Borrowed(
        "Name must be unique within a namespace. Is required when creating resources, although some resources may allow a client to request the generation of an appropriate name automatically. Name is primarily intended for creation idempotence and configuration definition. Cannot be updated. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names#names",
    ),
    priority: 0,
};

/// The age column.
pub const AGE_COLUMN: Column = Column::new(
    "Age",
    "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata",
);

/// The cell under [`NAME_COLUMN`].
#[must_use]
pub fn name_cell(object: &Value) -> Value {
    at(object, &["metadata", "name"]).cloned().unwrap_or_default()
}

/// The cell under [`AGE_COLUMN`].
#[must_use]
pub fn age_cell(cx: &Context<'_>, object: &Value) -> Value {
    Value::String(since(cx, at(object, &["metadata", "creationTimestamp"])))
}

/// Formats the time since an RFC 3339 timestamp as `kubectl` does, or `<unknown>` if it is missing.
#[must_use]
pub fn since(cx: &Context<'_>, timestamp: Option<&Value>) -> String {
    let parsed = timestamp.and_then(Value::as_str).and_then(|t| t.parse::<jiff::Timestamp>().ok());
    parsed.map_or_else(|| "<unknown>".to_owned(), |t| human_duration(cx.now.as_second() - t.as_second()))
}

/// `5s`, `3m20s`, `12m`, `5h3m`, `26h`, `4d2h`, `30d`, `2y10d` … Source: `apimachinery/pkg/util/duration`.
#[must_use]
pub fn human_duration(seconds: i64) -> String {
    if seconds < -1 {
        return "<invalid>".to_owned();
    }
    let seconds = seconds.max(0);
    if seconds < 120 {
        return format!("{seconds}s");
    }
    let minutes = seconds / 60;
    if minutes < 10 {
        return two(minutes, "m", seconds % 60, "s");
    }
    if minutes < 180 {
        return format!("{minutes}m");
    }
    let hours = seconds / 3600;
    if hours < 8 {
        return two(hours, "h", minutes % 60, "m");
    }
    if hours < 48 {
        return format!("{hours}h");
    }
    let days = hours / 24;
    if hours < 192 {
        return two(days, "d", hours % 24, "h");
    }
    if hours < 24 * 365 * 2 {
        return format!("{days}d");
    }
    let years = hours / 24 / 365;
    if hours < 24 * 365 * 8 { two(years, "y", days % 365, "d") } else { format!("{years}y") }
}

fn two(big: i64, big_unit: &str, small: i64, small_unit: &str) -> String {
    if small == 0 { format!("{big}{big_unit}") } else { format!("{big}{big_unit}{small}{small_unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_like_kubectl() {
        let cases = [
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (200, "3m20s"),
            (600, "10m"),
            (10_799, "179m"),
            (10_800, "3h"),
            (11_000, "3h3m"),
            (8 * 3600, "8h"),
            (48 * 3600, "2d"),
            (50 * 3600, "2d2h"),
            (8 * 86_400, "8d"),
            (800 * 86_400, "2y70d"),
            (-5, "<invalid>"),
        ];
        for (seconds, text) in cases {
            assert_eq!(human_duration(seconds), text, "{seconds}");
        }
    }
}
