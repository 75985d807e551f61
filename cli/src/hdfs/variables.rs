//! Expands `${NAME}` in a setting by the rules of Hadoop's `Configuration`.

use std::collections::HashMap;
use std::sync::LazyLock;

use regex_lite::Regex;

/// Hadoop's limit, which also ends a cycle.
const SUBSTITUTIONS_MAX: usize = 20;

/// Matches the innermost of nested references.
static REFERENCE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$\{([^$ }]+)\}").expect("a valid pattern"));

/// An undefined or cyclic reference stays in the text: it matters only if the setting is used.
pub(super) fn expand(
    value: &str,
    settings: &HashMap<String, String>,
    environment: impl Fn(&str) -> Option<String>,
) -> String {
    let mut text = value.to_owned();
    for _ in 0..SUBSTITUTIONS_MAX {
        let Some(found) = REFERENCE.captures(&text) else {
            return text;
        };
        let Some(replacement) =
            external(&found[1], &environment).or_else(|| settings.get(&found[1]).cloned())
        else {
            return text;
        };
        text = text.replacen(&found[0], &replacement, 1);
    }
    value.to_owned()
}

/// The value of `env.NAME`, `env.NAME-DEFAULT`, `env.NAME:-DEFAULT` or one of Java's properties.
fn external(name: &str, environment: impl Fn(&str) -> Option<String>) -> Option<String> {
    let variable = match name {
        "user.name" => "USER",
        "user.home" => "HOME",
        _ => name.strip_prefix("env.")?,
    };
    let Some((variable, default)) = variable.split_once('-') else {
        return environment(variable);
    };
    let value = match variable.strip_suffix(':') {
        Some(variable) => environment(variable).filter(|it| !it.is_empty()),
        None => environment(variable),
    };
    Some(value.unwrap_or_else(|| default.to_owned()))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    fn expand(value: &str) -> String {
        let settings = [
            ("a", "1"),
            ("b1", "${a}2"),
            ("x", "${y}"),
            ("y", "${x}${x}"),
        ];
        let settings = settings
            .map(|(name, value)| (name.into(), value.into()))
            .into();
        super::expand(value, &settings, |name| match name {
            "USER" => Some("ada".into()),
            "EMPTY" => Some(String::new()),
            _ => None,
        })
    }

    #[test]
    fn any_sequence_of_references_expands_piece_by_piece() {
        let pieces = [
            ("${b${a}}", "12"),
            ("${user.name}", "ada"),
            ("${env.USER:-d}", "ada"),
            ("${env.EMPTY:-d-e}", "d-e"),
            ("${env.EMPTY-d}", ""),
            ("${env.UNSET-${a}}", "1"),
            ("${ a}", "${ a}"),
            ("${}", "${}"),
            ("é$", "é$"),
        ];
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let (value, expected): (String, String) =
                (0..6).map(|_| *pieces.choose(&mut rng).unwrap()).unzip();
            assert_eq!(expand(&value), expected, "{value}");
        }
    }

    #[test]
    fn undefined_and_cyclic_references_stay() {
        assert_eq!(expand("${a}${env.UNSET}${a}"), "1${env.UNSET}${a}");
        assert_eq!(expand("${a}${x}"), "${a}${x}");
    }
}
