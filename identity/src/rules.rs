//! Maps principals to user names, in the syntax of Hadoop's `hadoop.security.auth_to_local`.
//!
//! ```text
//! DEFAULT                                        the first component, in the service's own realm
//! RULE:[COUNT:FORMAT](FILTER)s/FROM/TO/g/L       all after the brackets is optional
//! ```

use regex_lite::Regex;

use crate::MappedName;
use crate::error::{Result, refused, setting};

const PRINCIPAL_BYTES_MAX: usize = 1024;

/// `name[/host][@REALM]`.
pub(crate) struct Principal<'a> {
    pub(crate) name: &'a str,
    pub(crate) host: Option<&'a str>,
    pub(crate) realm: Option<&'a str>,
}

impl<'a> Principal<'a> {
    /// Refuses escapes, with which one component could pass for two.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let split = |text: &'a str, at| {
            text.split_once(at)
                .map_or((text, None), |(left, right)| (left, Some(right)))
        };
        let (rest, realm) = split(text, '@');
        let (name, host) = split(rest, '/');
        let mut parts = [Some(name), host, realm].into_iter().flatten();
        let is_valid = text.len() <= PRINCIPAL_BYTES_MAX
            && parts.all(|it| !it.is_empty() && !it.contains(['/', '@', '\\']));
        is_valid.then_some(Self { name, host, realm })
    }
}

/// Text in which `$N` refers to a component or a group.
#[derive(Debug)]
pub(crate) struct Template(Vec<Piece>);

#[derive(Debug)]
enum Piece {
    Literal(char),
    Reference(usize),
}

type Parsed<T> = std::result::Result<T, String>;

impl Template {
    /// A replacement has backslash escapes, as in Java; a format has none.
    pub(crate) fn parse(text: &str, last_reference: usize, has_escapes: bool) -> Parsed<Self> {
        let (mut pieces, mut chars) = (Vec::new(), text.chars());
        while let Some(char) = chars.next() {
            pieces.push(match char {
                '\\' if has_escapes => {
                    Piece::Literal(chars.next().ok_or("a backslash ends the replacement")?)
                }
                '$' => {
                    let index = chars
                        .next()
                        .and_then(|it| it.to_digit(10))
                        .map(|it| it as usize);
                    let is_longer = chars.as_str().starts_with(|it: char| it.is_ascii_digit());
                    let index = index.filter(|it| *it <= last_reference && !is_longer);
                    Piece::Reference(index.ok_or_else(|| {
                        format!(
                            "`{text}` may refer only to $0 to ${}",
                            last_reference.min(9)
                        )
                    })?)
                }
                other => Piece::Literal(other),
            });
        }
        Ok(Self(pieces))
    }

    pub(crate) fn fill<'a>(&self, value: impl Fn(usize) -> Option<&'a str>) -> String {
        let mut text = String::new();
        for piece in &self.0 {
            match *piece {
                Piece::Literal(char) => text.push(char),
                Piece::Reference(index) => text.extend(value(index)),
            }
        }
        text
    }
}

#[derive(Debug)]
struct Rewrite {
    component_count: usize,
    format: Template,
    filter: Option<Regex>,
    substitution: Option<(Regex, Template)>,
    replaces_all: bool,
    lowers_case: bool,
    /// The format, the filter and the replacement, as they were written.
    texts: [String; 3],
}

/// Whether a part of a rule is `name`, or has it as an alternative, before any realm or host.
pub(crate) fn spells(part: &str, name: &str) -> bool {
    part.split('|').any(|it| {
        it.split(['@', '/'])
            .next()
            .is_some_and(|it| it.trim_matches(['^', '$', '(', ')']) == name)
    })
}

fn skip(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix)
        .map(|after| *rest = after)
        .is_some()
}

fn until<'a>(rest: &mut &'a str, end: char) -> Parsed<&'a str> {
    let (before, after) = rest
        .split_once(end)
        .filter(|it| !it.0.contains('\n'))
        .ok_or_else(|| format!("`{end}` is missing"))?;
    *rest = after;
    Ok(before)
}

/// Also reads Java's quoting, `\Q…\E`, which generated rules use for realms.
fn regex(mut rest: &str) -> Parsed<Regex> {
    let mut pattern = String::new();
    while let Some((plain, quoted)) = rest.split_once(r"\Q") {
        let (literal, after) = quoted.split_once(r"\E").ok_or(r"`\E` is missing")?;
        pattern.extend([plain, &regex_lite::escape(literal)]);
        rest = after;
    }
    Regex::new(&(pattern + rest)).map_err(|error| format!("regular expression: {error}"))
}

/// Unlike `Regex::replace_all`, Java also replaces an empty match that follows another match.
fn substitute(text: &str, from: &Regex, to: &Template, replaces_all: bool) -> String {
    let (mut result, mut copied, mut next) = (String::new(), 0, Some(0));
    while let Some(groups) = next.and_then(|start| from.captures_at(text, start))
        && let Some(found) = groups.get(0)
    {
        result += &text[copied..found.start()];
        result += &to.fill(|index| Some(groups.get(index)?.as_str()));
        copied = found.end();
        let step = if found.is_empty() {
            text[copied..].chars().next().map(char::len_utf8)
        } else {
            Some(0)
        };
        next = step.filter(|_| replaces_all).map(|step| copied + step);
    }
    result + &text[copied..]
}

impl Rewrite {
    /// Parses what follows `RULE:[`.
    fn parse(rest: &mut &str) -> Parsed<Self> {
        let component_count = match until(rest, ':')? {
            "1" => 1,
            "2" => 2,
            other => return Err(format!("a principal has 1 or 2 components, not `{other}`")),
        };
        let mut texts = [until(rest, ']')?, "", ""];
        let format = Template::parse(texts[0], component_count, false)?;
        let (mut filter, mut substitution) = (None, None);
        if skip(rest, "(") {
            texts[1] = until(rest, ')')?;
            filter = Some(regex(&format!("^(?:{})$", texts[1]))?);
        }
        if skip(rest, "s/") {
            let from = regex(until(rest, '/')?)?;
            texts[2] = until(rest, '/')?;
            let to = Template::parse(texts[2], from.captures_len() - 1, true)?;
            substitution = Some((from, to));
        }
        let replaces_all = substitution.is_some() && skip(rest, "g");
        skip(rest, "/");
        Ok(Self {
            component_count,
            format,
            filter,
            substitution,
            replaces_all,
            lowers_case: skip(rest, "L"),
            texts: texts.map(str::to_owned),
        })
    }

    fn apply(&self, principal: &Principal<'_>) -> Option<String> {
        if self.component_count != 1 + usize::from(principal.host.is_some()) {
            return None;
        }
        let mut name = self
            .format
            .fill(|index| [principal.realm, Some(principal.name), principal.host][index]);
        if self.filter.as_ref().is_some_and(|it| !it.is_match(&name)) {
            return None;
        }
        if let Some((from, to)) = &self.substitution {
            name = substitute(&name, from, to, self.replaces_all);
        }
        Some(if self.lowers_case {
            name.to_lowercase()
        } else {
            name
        })
    }
}

#[derive(Debug)]
enum Rule {
    Default,
    Rewrite(Box<Rewrite>),
}

/// A list of rules. The first that matches decides.
#[derive(Debug)]
pub struct Rules {
    rules: Vec<Rule>,
    default_realm: String,
}

impl Rules {
    /// Parses rules that are separated by white space.
    pub fn parse(text: &str, default_realm: &str) -> Result<Self> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while let Some(line) = rest.lines().next() {
            let rule = if skip(&mut rest, "DEFAULT") {
                Ok(Rule::Default)
            } else if skip(&mut rest, "RULE:[") {
                Rewrite::parse(&mut rest).map(|it| Rule::Rewrite(Box::new(it)))
            } else {
                Err("expected DEFAULT or RULE:[".to_owned())
            };
            rules.push(rule.map_err(|cause| {
                setting(
                    "kerberos.auth_to_local",
                    format_args!("at `{line}`: {cause}"),
                )
            })?);
            rest = rest.trim_start();
        }
        if rules.is_empty() {
            return Err(setting(
                "kerberos.auth_to_local",
                "no rule: every login would be refused",
            ));
        }
        Ok(Self {
            rules,
            default_realm: default_realm.to_owned(),
        })
    }

    /// The user name of a principal. A plain name maps to itself.
    pub fn apply(&self, text: &str) -> Result<String> {
        self.map(text).map(|it| it.name)
    }

    pub(crate) fn map(&self, text: &str) -> Result<MappedName> {
        let mapped = |name: &str, texts: &[String]| MappedName {
            name: name.to_owned(),
            is_explicit: texts.iter().any(|it| spells(it, name)),
        };
        let principal = Principal::parse(text)
            .ok_or_else(|| refused(format_args!("`{text:.200}` is not name[/host]@REALM")))?;
        if principal.name == text {
            return Ok(mapped(text, &[]));
        }
        let name = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => {
                (principal.realm == Some(&self.default_realm)).then(|| mapped(principal.name, &[]))
            }
            Rule::Rewrite(rewrite) => Some(mapped(&rewrite.apply(&principal)?, &rewrite.texts)),
        });
        match name {
            None => Err(refused(format_args!(
                "no auth_to_local rule matches {text}"
            ))),
            Some(MappedName { name, .. }) if name.is_empty() || name.contains(['/', '@']) => {
                Err(refused(format_args!(
                    "an auth_to_local rule maps {text} to `{name}`, which is not a plain name"
                )))
            }
            Some(name) => Ok(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::Rules;

    /// An end-to-end test runs the same table through Hadoop's `KerberosName`.
    #[test]
    fn principals_map_as_in_hadoop() {
        for line in include_str!("../mappings.tsv").lines().skip(1) {
            let [rules, principal, expected] = Vec::from_iter(line.split('\t'))[..] else {
                panic!("{line}")
            };
            let name = Rules::parse(rules, "CAIRN.TEST").unwrap().apply(principal);
            assert_eq!(name.as_deref().unwrap_or("-"), expected, "{line}");
        }
    }

    #[test]
    fn only_a_rule_that_spells_a_name_is_explicit() {
        for (rules, is_explicit) in [
            ("DEFAULT", false),
            ("RULE:[2:$1@$0](.*@R)s/@.*//", false),
            ("RULE:[2:$1@$2](.*@hive)s/@hive//", false),
            ("RULE:[2:$1@$0](yarn@R|hive@R)s/@.*//", true),
            ("RULE:[2:$1](h.*)s/.*/hive/", true),
        ] {
            let user = Rules::parse(rules, "R")
                .unwrap()
                .map("hive/hive@R")
                .unwrap();
            assert_eq!(
                (user.name.as_str(), user.is_explicit),
                ("hive", is_explicit),
                "{rules}"
            );
        }
    }

    #[test]
    fn a_bad_rule_is_refused_with_its_cause() {
        for (rules, cause) in [
            ("", "no rule"),
            ("default", "expected DEFAULT"),
            ("DEFAULT,DEFAULT", "at `,DEFAULT`"),
            ("RULE:[1:$2]", "$0 to $1"),
            ("RULE:[3:$1]", "1 or 2 components"),
            ("RULE:[1:$1](a\nRULE:[1:$1](b)", "`)` is missing"),
            ("RULE:[1:$1]s/a/b", "`/` is missing"),
            ("RULE:[1:$1]s/a/$1/", "$0 to $0"),
            ("RULE:[1:$1]([)", "regular expression"),
        ] {
            let error = Rules::parse(rules, "R").unwrap_err().to_string();
            assert!(error.contains(cause), "{rules}: {error}");
        }
    }

    proptest! {
        #[test]
        fn any_rule_yields_a_plain_name_or_an_error(
            rule in r"RULE:\[[12]:(\$[0-2]|[a@/é]){0,4}\](\([a.*@]{0,4}\))?(s/[a.*@()]{0,4}/[b$1\\]{0,2}/g?)?(/L)?",
            principal in r"[aÉ\\/]{1,3}(/h)?(@R){0,2}",
        ) {
            if let Ok(name) = Rules::parse(&rule, "R").and_then(|it| it.apply(&principal)) {
                assert!(!name.is_empty() && !name.contains(['/', '@']));
            }
        }
    }
}
