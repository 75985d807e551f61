//! The patterns of `--exclude` and `--include`, with the rules of rsync: the first match decides.
//!
//! A pattern matches the end of a path, in whole names. A leading `/` anchors it at the top of the
//! tree, and a trailing `/` limits it to directories. `*` stays within a name, and `**` does not.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use globset::{GlobBuilder, GlobMatcher};
use regex::bytes::Regex;

const RELATIVE: &str = "a pattern starts at the top of the tree";
/// Beginnings of a location, which would match nothing as a pattern.
const LOCATIONS: [&str; 4] = ["file:", "cairn:", "hdfs:", "~/"];
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const PATTERN_BYTES_MAX: usize = 4096;
const CLASSES: &str = "alnum alpha blank cntrl digit graph lower print punct space upper xdigit";

#[derive(Clone, Debug)]
struct Rule {
    typed: PathBuf,
    excludes: bool,
    is_anchored: bool,
    is_for_directories: bool,
    /// Without leading and trailing slashes.
    text: Vec<u8>,
    /// `None` without wildcards.
    regex: Option<Regex>,
    /// It ends in `/***`, and so is matched against a directory with a slash after it.
    covers_directory: bool,
    /// A value of `--exclude` also matches as a shell's glob does.
    glob: Option<GlobMatcher>,
}

impl Rule {
    fn parse(typed: &[u8], excludes: bool) -> Result<Self, String> {
        let lowercase = typed.to_ascii_lowercase();
        if let Some(start) = LOCATIONS
            .iter()
            .find(|it| lowercase.starts_with(it.as_bytes()))
        {
            return Err(format!("{RELATIVE}, as in `/logs`, and not with `{start}`"));
        }
        if typed.len() > PATTERN_BYTES_MAX {
            return Err(format!("a pattern has at most {PATTERN_BYTES_MAX} bytes"));
        }
        let names = typed
            .split(|&it| it == b'/')
            .filter(|name| !matches!(*name, b"" | b"."));
        let names: Vec<_> = names.collect();
        if names.is_empty() || names.contains(&&b".."[..]) {
            return Err("a pattern needs a name below the top of the tree".to_owned());
        }
        let (text, is_anchored) = (
            names.join(&b'/'),
            typed.starts_with(b"/") || typed.starts_with(b"./"),
        );
        let is_wild = text.iter().any(|it| b"*?[".contains(it));
        Ok(Self {
            typed: OsStr::from_bytes(typed).into(),
            is_for_directories: typed.ends_with(b"/"),
            regex: is_wild.then(|| translate(&text, is_anchored)).transpose()?,
            covers_directory: text.ends_with(b"***"),
            glob: None,
            excludes,
            is_anchored,
            text,
        })
    }

    /// `{a,b}` is also `a` or `b`, `{a}/` is `a/`, `/**/` is `/`, and a backslash always escapes.
    fn as_shell_glob(&self) -> Option<GlobMatcher> {
        let text = str::from_utf8(&self.text).ok()?;
        let differs =
            [",", "}/", "/**/", "\\"].iter().any(|it| text.contains(it)) || text.starts_with("**/");
        if !differs || text.contains("{{") || text.contains("[:") {
            return None;
        }
        let glob = format!("{}{text}", if self.is_anchored { "" } else { "**/" });
        let glob = GlobBuilder::new(&glob)
            .literal_separator(true)
            .backslash_escape(true)
            .build();
        Some(glob.ok()?.compile_matcher())
    }

    fn matches(&self, path: &[u8], is_directory: bool) -> bool {
        if self.is_for_directories && !is_directory {
            return false;
        }
        let as_in_rsync = match &self.regex {
            Some(regex) if self.covers_directory && is_directory => {
                regex.is_match(&[path, b"/"].concat())
            }
            Some(regex) => regex.is_match(path),
            None => path
                .strip_suffix(&*self.text)
                .is_some_and(|it| it.is_empty() || (!self.is_anchored && it.ends_with(b"/"))),
        };
        as_in_rsync
            || self
                .glob
                .as_ref()
                .is_some_and(|it| it.is_match(OsStr::from_bytes(path)))
    }
}

/// Like rsync, the expression matches bytes and not characters.
fn translate(mut text: &[u8], is_anchored: bool) -> Result<Regex, String> {
    let mut regex = format!("(?s-u){}", if is_anchored { "^" } else { "(?:^|/)" });
    let stars = text.iter().take_while(|&&it| it == b'*').count();
    if !is_anchored && stars > 1 {
        text = text[stars..].strip_prefix(b"/").unwrap_or(text);
    }
    while !text.is_empty() {
        let (part, rest) = match text {
            [b'*', b'*', rest @ ..] => (".*".to_owned(), rest),
            [b'*', rest @ ..] => ("[^/]*".to_owned(), rest),
            [b'?', rest @ ..] => ("[^/]".to_owned(), rest),
            [b'[', rest @ ..] => class(rest)
                .ok_or("a character class is unclosed or unknown; `\\[` matches a bracket")?,
            _ => literal(text).ok_or("it ends in a backslash")?,
        };
        regex += &part;
        text = rest;
    }
    Regex::new(&(regex + "$")).map_err(|_| "a range in a character class is reversed".to_owned())
}

/// Translates one byte, which may be escaped, and returns the rest.
fn literal(text: &[u8]) -> Option<(String, &[u8])> {
    let (byte, rest) = text.strip_prefix(b"\\").unwrap_or(text).split_first()?;
    Some((format!("\\x{byte:02x}"), rest))
}

/// Translates what follows a `[`, and returns the rest.
fn class(text: &[u8]) -> Option<(String, &[u8])> {
    let (negation, mut text) = match text {
        [b'!' | b'^', rest @ ..] => ("^", rest),
        _ => ("", text),
    };
    let mut members = String::new();
    while members.is_empty() || !text.starts_with(b"]") {
        let end = text.iter().position(|&it| it == b']')? + 1;
        if let [b'[', b':', name @ .., b':', b']'] = &text[..end] {
            members += &format!(
                "[:{}:]",
                CLASSES.split(' ').find(|it| it.as_bytes() == name)?
            );
            text = &text[end..];
            continue;
        }
        let (first, rest) = literal(text)?;
        let (last, rest) = match rest {
            [b'-', next, ..] if *next != b']' => literal(&rest[1..])?,
            _ => (first.clone(), rest),
        };
        members += &format!("{first}-{last}");
        text = rest;
    }
    Some((format!("[[{negation}{members}]&&[^/]]"), &text[1..]))
}

/// Spaces, control characters, and the characters without width that web pages and editors add.
fn is_invisible(char: char) -> bool {
    char.is_whitespace()
        || char.is_control()
        || matches!(char, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}

/// The pattern of a rule, as text. A lone byte 0xA0 is the no-break space of Windows-1252.
fn pattern_of(rule: &[u8]) -> String {
    let pattern = match rule {
        [b'-' | b'+', b' ', rest @ ..] => rest,
        _ => rule,
    };
    let mut text = String::new();
    for chunk in pattern.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|&byte| match byte {
            0xa0 => '\u{a0}',
            _ => char::REPLACEMENT_CHARACTER,
        }));
    }
    text
}

/// Refuses a pattern with an invisible character at either end. rsync takes that for a part of the
/// name, so the pattern misses the files that it was meant for, and `--delete` removes them.
fn check_visible(rule: &[u8]) -> Result<(), String> {
    let pattern = pattern_of(rule);
    let visible = pattern.trim_matches(is_invisible);
    let ends_invisibly = pattern.ends_with(is_invisible) && !pattern.ends_with("\\ ");
    if visible.is_empty() || !(pattern.starts_with(is_invisible) || ends_invisibly) {
        return Ok(());
    }
    Err(format!(
        "{pattern:?} begins or ends with an invisible character: remove it. If the name has it too, write `[ ]` for a space, or `*`"
    ))
}

/// Refuses a line of a list that probably does not mean the name that it spells.
fn check_line(line: &[u8]) -> Result<(), String> {
    let pattern = pattern_of(line);
    let visible = pattern.trim_matches(is_invisible);
    // As patterns, indented comments and the empty rows of a spreadsheet do no harm.
    if visible.starts_with(['#', ';']) || visible.chars().all(|it| it == ',') {
        return Ok(());
    }
    check_visible(line)?;
    let is_comment = |(at, _): (usize, &str)| {
        // A name such as `Invoice #12` is no comment.
        let is_number = visible[at + 1..].starts_with(|it: char| it.is_ascii_digit());
        visible[..at].ends_with(is_invisible) && !is_number
    };
    let is_quoted = |quote| visible.starts_with(quote) && visible.ends_with(quote);
    let cause = if visible.match_indices(['#', ';']).any(is_comment) {
        "seems to end in a comment: give that a line of its own"
    } else if is_quoted('"') || is_quoted('\'') {
        "is in quotes: remove them"
    } else if visible.contains('\t') || visible.ends_with([',', ';']) {
        "has a tab, or ends in a separator: write one pattern per line"
    } else {
        return Ok(());
    };
    Err(format!(
        "{pattern:?} {cause}. If the name has that character too, write `?` for it"
    ))
}

/// An ordered list of rules.
#[derive(Clone, Debug, Default)]
pub struct Excludes(Vec<Rule>);

impl Excludes {
    /// Adds the value of `--exclude`, or else of `--include`.
    pub fn add(&mut self, typed: &[u8], excludes: bool) -> Result<(), String> {
        if typed.starts_with(BYTE_ORDER_MARK) || typed.iter().any(|it| b"\r\n".contains(it)) {
            return Err("it has a line end or a byte order mark: --exclude-from reads a list, and `?` matches any byte".to_owned());
        }
        check_visible(typed)?;
        self.push(typed, excludes)?;
        if let Some(rule) = self.0.last_mut().filter(|it| it.excludes) {
            rule.glob = rule.as_shell_glob();
        }
        Ok(())
    }

    /// Adds the lines of a file, other than empty ones and those that begin with `#` or `;`.
    pub fn add_lines(&mut self, text: &[u8], excludes: bool) -> Result<(), String> {
        if text.contains(&0) || text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
            return Err(
                "it is UTF-16 or has NUL bytes: write one pattern per line, in UTF-8".to_owned(),
            );
        }
        for (number, line) in (1..).zip(text.split(|&it| it == b'\n')) {
            for line in cairn_protocol::config::text::strip_bom(line)
                .map_err(|error| format!("line {number}: {error}"))?
                .split(|&it| it == b'\r')
            {
                if !matches!(line, [] | [b'#' | b';', ..]) {
                    check_line(line)
                        .and_then(|()| self.push(line, excludes))
                        .map_err(|cause| format!("line {number}: {cause}"))?;
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, typed: &[u8], excludes: bool) -> Result<(), String> {
        match typed {
            b"!" => self.0.clear(),
            [sign @ (b'-' | b'+'), b' ', rest @ ..] => {
                self.0.push(Rule::parse(rest, *sign == b'-')?)
            }
            _ => self.0.push(Rule::parse(typed, excludes)?),
        }
        Ok(())
    }

    /// Refuses a pattern that begins with the path of a tree. It would miss the names that it was
    /// meant for, and `--delete` would remove them.
    pub fn check_relative_to(&self, top: &Path) -> Result<(), String> {
        for Rule { typed, .. } in &self.0 {
            let [pattern, top] = [typed, top].map(|it| it.strip_prefix(".").unwrap_or(it));
            if let Ok(rest) = pattern.strip_prefix(top)
                && rest.file_name().and(top.file_name()).is_some()
            {
                return Err(format!(
                    "{typed:?} begins with the path of the source or target, but {RELATIVE}: write {:?}. If the tree has that path inside it too, put one letter in brackets, as in `/[d]ata/old`",
                    Path::new("/").join(rest),
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `path` is relative to the top of the tree.
    pub(crate) fn contains(&self, path: &[u8], is_directory: bool) -> bool {
        self.0
            .iter()
            .find(|it| it.matches(path, is_directory))
            .is_some_and(|it| it.excludes)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::Excludes;

    fn parse(pattern: &str) -> Result<Excludes, String> {
        let mut rules = Excludes::default();
        rules.add(pattern.as_bytes(), true).map(|()| rules)
    }

    fn matches(pattern: &str, path: &[u8], is_directory: bool) -> bool {
        parse(pattern).unwrap().contains(path, is_directory)
    }

    #[test]
    fn patterns_follow_the_rules_of_rsync() {
        for (pattern, path, expected) in [
            ("*.tmp", &b"a/b/\xff\n.tmp"[..], true),
            ("*.tmp", b"a.tmp.x", false),
            ("b/c", b"a/b/c", true),
            ("b/c", b"ab/c", false),
            ("/b", b"a/b", false),
            ("./b", b"b", true),
            ("/a/*", b"a/b/c", false),
            ("/a/**/c", b"a/x/y/c", true),
            ("b/", b"b", false),
            ("log[[:digit:]]", b"log1", true),
            ("{3F-4F}", b"{3F-4F}", true),
            ("{{a}}", b"a", false),
            ("{a,b}", b"b", true),
            ("{a,b}", b"{a,b}", true),
            ("a/**/c", b"a/c", true),
            ("- a", b"a", true),
        ] {
            assert_eq!(matches(pattern, path, false), expected, "{pattern}");
        }
        assert!(matches("b/", b"a/b", true));
        for bad in [
            "",
            "/",
            ".",
            "../a",
            "[",
            "[[:x:]]",
            "[z-a]",
            "a\r",
            "a\nb",
            "\u{feff}a",
            "~/a",
            "Cairn:/a",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_line_protects_its_file_or_is_refused() {
        let read = |line: &[u8]| {
            let mut rules = Excludes::default();
            let text = [b"first\r\n", line, b"\r\n"].concat();
            rules.add_lines(&text, true).map(|()| rules)
        };
        let ambiguous = "*.log |*.log\t| *.log|\t*.log|-  *.log|-\t*.log|+ *.log |*.log\u{a0}|\
            *.log\u{200b}|\u{3000}*.log|logs/ |*.log\x1a|*.log # logs|*.log\t#logs|*.log ; logs|\
            \"*.log\"|'*.log'|*.log,|*.log;;|*.log\t*.tmp|! ";
        for line in ambiguous
            .split('|')
            .map(str::as_bytes)
            .chain([&b"*.log\xa0"[..]])
        {
            let cause = read(line).expect_err(&line.escape_ascii().to_string());
            assert!(cause.starts_with("line 2: "), "{cause}");
        }
        for (line, name) in [
            ("a b", "a b"),
            ("a[ ]", "a "),
            ("*\\ ", "a "),
            ("[ ]a", " a"),
            ("Invoice #12", "Invoice #12"),
            ("a ?b", "a #b"),
            ("*,v", "a,v"),
            ("voilà", "voilà"),
            ("  # indented", "first"),
            (" \t", "first"),
        ] {
            let rules = read(line.as_bytes()).unwrap();
            assert!(rules.contains(name.as_bytes(), false), "{line}");
        }
        assert!(parse("*.log ").is_err());
    }

    #[test]
    fn only_a_pattern_below_the_path_of_a_tree_is_refused() {
        for (pattern, top, is_accepted) in [
            ("/srv/data/logs", "/srv/data/", false),
            ("/srv//data/*.tmp", "/srv/data", false),
            ("data/logs/", "./data", false),
            ("./data/logs", "data", false),
            ("/srv/database/logs", "/srv/data", true),
            ("/srv/{data}/logs", "/srv/data", true),
            ("/logs/", "/logs", true),
            ("/logs/old", "/", true),
            ("./logs/old", ".", true),
        ] {
            let checked = parse(pattern).unwrap().check_relative_to(top.as_ref());
            assert_eq!(checked.is_ok(), is_accepted, "{pattern} in {top}");
        }
    }

    #[test]
    fn an_escaped_name_matches_only_itself() {
        let parts = ["a", "*", "?", "[", "]", "{", "}", ",", " ", "é", "\\", "!"];
        let mut rng = StdRng::seed_from_u64(51);
        for _ in 0..200 {
            let name = (0..rng.random_range(1..5)).map(|_| parts[rng.random_range(0..parts.len())]);
            let name: String = name.collect();
            let pattern: String = name.chars().flat_map(|char| ['\\', char]).collect();
            assert!(
                matches(&pattern, format!("d/{name}").as_bytes(), false),
                "{name}"
            );
            assert!(
                !matches(&pattern, format!("d/{name}x").as_bytes(), false),
                "{name}"
            );
        }
    }
}
