//! Parses JSONPath. Filters do not nest, as in client-go, which also limits the depth of the recursion.

use super::{JsonPath, Operator, Step};
use serde_json::Value;

/// The characters that end a field name unless a backslash escapes them.
const TERMINATORS: &str = " \t\r\n.,[]$@{}";
/// The characters that end the operand of a filter.
const OPERAND_TERMINATORS: &str = "!<>=)";
const QUOTES: [char; 2] = ['\'', '"'];

const OPERATORS: [(&str, Operator); 6] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

pub(super) fn parse(text: &str) -> Option<JsonPath> {
    let path = Parser { rest: text, in_filter: false }.path()?;
    (!path.0.is_empty()).then_some(path)
}

/// Each method returns `None` for a syntax error.
struct Parser<'a> {
    rest: &'a str,
    in_filter: bool,
}

impl<'a> Parser<'a> {
    fn path(&mut self) -> Option<JsonPath> {
        let mut steps = Vec::new();
        loop {
            // `@` and `$` both stand for the current value.
            self.take_while(|c| " @$".contains(c));

            // Kubernetes wraps the path in braces, and shows only the first expression of that template.
            let is_end = |c: char| if self.in_filter { OPERAND_TERMINATORS.contains(c) } else { c == '}' };
            if self.rest.chars().next().is_none_or(is_end) {
                return Some(JsonPath(steps));
            }

            if self.take("..") {
                steps.push(Step::Descendants);
                steps.extend(self.field());
            } else if self.take("[?(") || self.take(".[?(") {
                steps.push(self.filter()?);
            } else if self.take("[") || self.take(".[") {
                steps.push(self.union()?);
            } else if self.take(".") {
                steps.push(self.field()?);
            } else {
                steps.push(Step::Literal(self.literal()?));
            }
        }
    }

    fn field(&mut self) -> Option<Step> {
        let in_filter = self.in_filter;
        let mut is_escaped = false;
        let name = self.take_while(|c| {
            let is_terminator = TERMINATORS.contains(c) || in_filter && OPERAND_TERMINATORS.contains(c);
            let belongs = is_escaped || !is_terminator;
            is_escaped = !is_escaped && c == '\\';
            belongs
        });

        match name {
            "" => None,
            "*" => Some(Step::Wildcard),
            _ => Some(Step::Field(name.replace('\\', ""))),
        }
    }

    /// Parses what follows `[?(`.
    fn filter(&mut self) -> Option<Step> {
        if self.in_filter {
            return None;
        }

        self.in_filter = true;
        let left = self.path()?;
        let comparison = match OPERATORS.iter().find(|(symbol, _)| self.take(symbol)) {
            Some((_, operator)) => Some((*operator, self.path()?)),
            None => None,
        };
        self.in_filter = false;

        self.take(")]").then_some(Step::Filter { left, comparison })
    }

    /// Parses what follows `[`: one or more keys, indexes and slices.
    fn union(&mut self) -> Option<Step> {
        let mut paths = Vec::new();
        loop {
            self.take_while(|c| c == ' ');
            if self.rest.starts_with(QUOTES) {
                paths.extend(key_paths(self.quoted()?));
            } else if self.take("*") {
                paths.push(JsonPath(vec![Step::Wildcard]));
            } else {
                paths.push(JsonPath(vec![index_or_slice(self.take_while(|c| !" ,]".contains(c)))?]));
            }

            self.take_while(|c| c == ' ');
            if !self.take(",") {
                return self.take("]").then_some(Step::Union(paths));
            }
        }
    }

    fn literal(&mut self) -> Option<Value> {
        if self.rest.starts_with(QUOTES) {
            return unescape(self.quoted()?).map(Value::String);
        }

        let word = self.take_while(|c| c.is_alphanumeric() || "+-._".contains(c));
        match serde_json::from_str::<Value>(word.strip_prefix('+').unwrap_or(word)) {
            Ok(value) => Some(value),
            // A string without its quotes, which client-go does not accept.
            Err(_) => (self.in_filter && !word.is_empty()).then(|| word.into()),
        }
    }

    /// Returns the text between a pair of quotes, with its backslashes.
    fn quoted(&mut self) -> Option<&'a str> {
        let quote = ["'", "\""].into_iter().find(|quote| self.take(quote))?;

        let mut is_escaped = false;
        let text = self.take_while(|c| {
            let belongs = is_escaped || !quote.starts_with(c);
            is_escaped = !is_escaped && c == '\\';
            belongs
        });
        self.take(quote).then_some(text)
    }

    fn take(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_while(&mut self, mut belongs: impl FnMut(char) -> bool) -> &'a str {
        let end = self.rest.chars().take_while(|c| belongs(*c)).map(char::len_utf8).sum();
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }
}

/// Returns the meanings of `['a.b']`: `.a.b` as in client-go, and then the key `a.b` as in standard JSONPath.
fn key_paths(key: &str) -> Vec<JsonPath> {
    let mut parser = Parser { rest: key, in_filter: false };
    let mut steps = Vec::new();
    while let Some(step) = parser.field() {
        steps.push(step);
        parser.take(".");
    }

    let mut paths = Vec::new();
    if parser.rest.is_empty() && !steps.is_empty() {
        paths.push(JsonPath(steps));
    }
    paths.push(JsonPath(vec![Step::Field(key.to_owned())]));
    paths.dedup();
    paths
}

fn index_or_slice(text: &str) -> Option<Step> {
    let bounds = text.split(':').map(|bound| (!bound.is_empty()).then(|| bound.parse::<isize>()).transpose());
    let bounds: Vec<Option<isize>> = bounds.collect::<Result<_, _>>().ok()?;

    let (start, end, step) = match *bounds.as_slice() {
        [index] => return Some(Step::Index(index.unwrap_or(0))),
        [start, end] => (start, end, None),
        [start, end, step] => (start, end, step),
        _ => return None,
    };
    let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0)?;
    Some(Step::Slice { start: start.unwrap_or(0), end, step })
}

/// Resolves JSON's escapes, and `\'`.
fn unescape(text: &str) -> Option<String> {
    let mut json = String::from('"');
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => json.push_str("\\\""),
            '\\' => match chars.next()? {
                '\'' => json.push('\''),
                escaped => json.extend(['\\', escaped]),
            },
            _ => json.push(c),
        }
    }
    json.push('"');
    serde_json::from_str(&json).ok()
}
