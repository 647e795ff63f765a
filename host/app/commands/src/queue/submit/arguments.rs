//! Decides which words after the script are the script's own.
//!
//! `sbatch` passes on all of them. `orlop queue submit` does too, except its own long options. It refuses a line that
//! has both those and other options, because one of them was probably meant for the other program.

use clap::error::ErrorKind;
use clap::{Arg, Command};
use std::ffi::OsString;

const PATH: [&str; 2] = ["queue", "submit"];

/// Moves the script's arguments behind a `--`. Other commands are returned as they are.
pub(crate) fn separate(root: &Command, mut line: Vec<OsString>) -> Result<Vec<OsString>, clap::Error> {
    let submit = PATH.iter().try_fold(root, |command, name| command.find_subcommand(name));
    let is_submit = line.iter().skip(1).take(PATH.len()).eq(PATH);
    let Some(submit) = submit.filter(|_| is_submit) else { return Ok(line) };
    let Some(script) = find_script(submit, &line) else { return Ok(line) };

    let refuse = |reason: &str| {
        let advice = "put the job's options before the script, and `--` directly after it";
        clap::Error::raw(ErrorKind::ArgumentConflict, format!("{reason}; {advice}\n"))
    };
    let mut words = line.split_off(script + 1).into_iter();
    let mut arguments = Vec::new();
    let mut own_option = None;
    let mut other_option = None;

    while let Some(word) = words.next() {
        let text = word.to_string_lossy().into_owned();
        if text == "--" && !arguments.is_empty() {
            return Err(refuse("it is unclear whether the script is to get the `--` among its arguments"));
        }
        if text == "--" {
            break;
        }

        let name = text.split('=').next().unwrap_or_default().to_owned();
        if let Some(option) = find_long(submit, &name).filter(|option| !option.is_hide_set()) {
            line.push(word);
            line.extend(words.by_ref().take(usize::from(option.get_action().takes_values() && name == text)));
            own_option = Some(name);
        } else {
            other_option =
                other_option.or((is_option(&text) && text.parse::<f64>().is_err()).then_some(name));
            arguments.push(word);
        }
    }

    if let Some((own, other)) = own_option.zip(other_option) {
        return Err(refuse(&format!(
            "after the script, {own} would apply to the job, but {other} to the script"
        )));
    }
    Ok(line.into_iter().chain(["--".into()]).chain(arguments).chain(words).collect())
}

fn is_option(word: &str) -> bool {
    word.starts_with('-') && word != "-"
}

fn find_long<'a>(command: &'a Command, flag: &str) -> Option<&'a Arg> {
    let name = flag.strip_prefix("--")?;
    let has_name = |arg: &&Arg| {
        arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default()).any(|it| it == name)
    };
    command.get_arguments().find(has_name)
}

/// Returns the position of the first word that is neither an option nor its value. There is none after a `--`.
fn find_script(command: &Command, line: &[OsString]) -> Option<usize> {
    let takes_value = |arg: &Arg| arg.get_action().takes_values();
    let mut words = line.iter().map(|word| word.to_string_lossy()).enumerate().skip(1 + PATH.len());
    loop {
        let (position, word) = words.next().filter(|(_, word)| word != "--")?;
        if !is_option(&word) {
            return Some(position);
        }

        // In a group of short options, the rest of the word is the value of the first one that takes any.
        let is_short_with_value = |letter: char| {
            command.get_arguments().any(|arg| arg.get_short() == Some(letter) && takes_value(arg))
        };
        let has_separate_value = match word.starts_with("--") {
            true => find_long(command, &word).is_some_and(takes_value),
            false => word.find(is_short_with_value) == Some(word.len() - 1),
        };
        if has_separate_value {
            words.next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn separated(words: &str) -> Option<String> {
        let line = format!("orlop queue submit {words}").split(' ').map(OsString::from).collect();
        let line = separate(&crate::help::command(), line).ok()?;
        Some(line[3..].join(" ".as_ref()).into_string().unwrap())
    }

    #[test]
    fn the_script_gets_all_but_the_long_options_of_submit() {
        for (words, expected) in [
            ("a.sh -e 10 -t 4", "a.sh -- -e 10 -t 4"),
            (
                "-Wt 4 -nlab --mem=1G -c 2 a.sh --epochs 3 -n 2",
                "-Wt 4 -nlab --mem=1G -c 2 a.sh -- --epochs 3 -n 2",
            ),
            (
                "a.sh data -1.5 --gpus 2 --partition=lab --wait",
                "a.sh --gpus 2 --partition=lab --wait -- data -1.5",
            ),
            ("a.sh --gpus 2 -- --time 4 -- x", "a.sh --gpus 2 -- --time 4 -- x"),
            ("a.sh --verbose --comment x", "a.sh -- --verbose --comment x"),
            ("--time 4 -- a.sh --gpus 2", "--time 4 -- a.sh --gpus 2"),
            ("--wrap true -t 4", "--wrap true -t 4"),
            ("- -t 4", "- -- -t 4"),
        ] {
            assert_eq!(separated(words).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_line_with_two_readings_is_refused() {
        for words in ["a.sh --epochs 3 --output model.pt", "a.sh --gpus 2 -t 4h", "a.sh main.py -- --fast"] {
            assert_eq!(separated(words), None, "{words}");
        }
    }
}
