//! `glob.match`, by translation to a regular expression.
//!
//! `globset` does not fit: its only delimiter is `/`, while OPA takes any, and its `**` must be a whole component.

use super::{Failure, Outcome, items, regex, string};
use regex_lite::escape;
use regorus::Value;

pub(super) fn matches(args: &[Value]) -> Outcome {
    let wildcard = if args[1] == Value::Null {
        ".".to_owned()
    } else {
        let delimiters = items(&args[1])?.into_iter().map(string).collect::<Outcome<String>>()?;
        format!("[^{}]", escape(if delimiters.is_empty() { "." } else { &delimiters }))
    };

    let regex = regex::compile(&translate(string(&args[0])?, &wildcard)).map_err(Failure::Unsupported)?;
    Ok(regex.is_match(string(&args[2])?).into())
}

/// `wildcard` matches one character that is not a delimiter.
fn translate(glob: &str, wildcard: &str) -> String {
    let mut out = String::new();
    let mut open_braces = 0_usize;
    let mut characters = glob.chars().peekable();

    while let Some(character) = characters.next() {
        match character {
            '*' if characters.next_if_eq(&'*').is_some() => out.push_str(".*"),
            '*' => out.extend([wildcard, "*"]),
            '?' => out.push_str(wildcard),
            '[' => {
                let start = if characters.next_if_eq(&'!').is_some() { "[^" } else { "[" };
                let class: String = characters.by_ref().take_while(|next| *next != ']').collect();
                out.extend([start, &class.replace('^', "\\^"), "]"]);
            }
            '{' => {
                open_braces += 1;
                out.push_str("(?:");
            }
            ',' if open_braces > 0 => out.push('|'),
            '}' if open_braces > 0 => {
                open_braces -= 1;
                out.push(')');
            }
            '\\' => out.extend(characters.next().map(|next| escape(&next.to_string()))),
            _ => out.push_str(&escape(&character.to_string())),
        }
    }
    format!("(?s)^{out}$")
}
