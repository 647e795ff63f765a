//! Finds the import statements of Python source, without judging its syntax.

/// The public names in `sys.stdlib_module_names`. The interpreter prefers them to a plugin's files.
const STANDARD_LIBRARY: &str = "\
    abc annotationlib antigravity argparse array ast asyncio atexit base64 bdb binascii bisect builtins bz2 \
    cProfile calendar cmath cmd code codecs codeop collections colorsys compileall compression concurrent \
    configparser contextlib contextvars copy copyreg csv ctypes curses dataclasses datetime dbm decimal difflib \
    dis doctest email encodings ensurepip enum errno faulthandler fcntl filecmp fileinput fnmatch fractions \
    ftplib functools gc genericpath getopt getpass gettext glob graphlib grp gzip hashlib heapq hmac html http \
    idlelib imaplib importlib inspect io ipaddress itertools json keyword linecache locale logging lzma mailbox \
    marshal math mimetypes mmap modulefinder msvcrt multiprocessing netrc nt ntpath nturl2path numbers opcode \
    operator optparse os pathlib pdb pickle pickletools pkgutil platform plistlib poplib posix posixpath pprint \
    profile pstats pty pwd py_compile pyclbr pydoc pydoc_data pyexpat queue quopri random re readline reprlib \
    resource rlcompleter runpy sched secrets select selectors shelve shlex shutil signal site smtplib socket \
    socketserver sqlite3 sre_compile sre_constants sre_parse ssl stat statistics string stringprep struct \
    subprocess symtable sys sysconfig syslog tabnanny tarfile tempfile termios textwrap this threading time \
    timeit tkinter token tokenize tomllib trace traceback tracemalloc tty turtle turtledemo types typing \
    unicodedata unittest urllib uuid venv warnings wave weakref webbrowser winreg winsound wsgiref xml xmlrpc \
    zipapp zipfile zipimport zlib zoneinfo";

/// Returns the paths, without `.py`, of the modules outside the standard library that the file `name` may import.
///
/// `from a import b` gives `a/b`, although `b` need not be a module.
pub(super) fn find(name: &str, text: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for statement in statements(text).lines() {
        let (base, names) = match statement.trim().split_once(' ') {
            Some(("import", names)) => ("", names),
            Some(("from", rest)) => rest.split_once(" import").unwrap_or_default(),
            _ => continue,
        };

        let base = base.trim();
        let module = base.trim_start_matches('.');
        let levels = base.len() - module.len();
        let mut package: Vec<&str> = name.split('/').collect();
        package.truncate(if levels == 0 { 0 } else { package.len().saturating_sub(levels) });
        package.extend(module.split('.').filter(|part| !part.is_empty()));

        for imported in names.split(',').filter_map(|name| name.split_whitespace().next()) {
            paths.push(Vec::from_iter(package.iter().copied().chain(imported.split('.'))).join("/"));
        }
    }

    paths.retain(|path| !STANDARD_LIBRARY.split(' ').any(|module| path.split('/').next() == Some(module)));
    paths
}

/// Puts each simple statement on one line, without strings, comments and brackets.
fn statements(text: &str) -> String {
    let mut output = String::new();
    let mut depth = 0_usize;
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        if matches!(character, '"' | '\'') {
            rest = after_string(rest);
            continue;
        }

        rest = &rest[character.len_utf8()..];
        match character {
            '#' => rest = rest.trim_start_matches(|it| it != '\n'),
            '\\' => rest = rest.trim_start_matches(['\r', '\n']),
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        output.push(match character {
            '\n' | ';' | ':' if depth == 0 => '\n',
            '.' | ',' | '*' | '_' => character,
            _ if character.is_alphanumeric() => character,
            _ => ' ',
        });
    }
    output
}

/// Returns what follows the string literal at the start of `text`. One that lacks its quote ends with its line.
fn after_string(text: &str) -> &str {
    let quote = ["\"\"\"", "'''"].into_iter().find(|quote| text.starts_with(quote)).unwrap_or(&text[..1]);
    let mut characters = text[quote.len()..].chars();
    loop {
        let rest = characters.as_str();
        if let Some(after) = rest.strip_prefix(quote) {
            return after;
        }

        match characters.next() {
            Some('\\') => _ = characters.next(),
            Some('\n') if quote.len() == 1 => return rest,
            Some(_) => {}
            None => return rest,
        }
    }
}
