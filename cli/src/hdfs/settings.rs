//! Reads Hadoop's XML files, with the includes, final properties and variables that the HDFS
//! libraries ignore. Everything here blocks.

use std::collections::{HashMap, HashSet};
use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use cairn_protocol::config::text;
use roxmltree::{Document, Node, ParsingOptions};

use super::variables::expand;

/// As a configuration directory, this keeps a library from reading the files itself.
pub(super) const NO_DIRECTORY: &str = "/dev/null";

/// The resolved settings in `HADOOP_CONF_DIR`, or else below `HADOOP_HOME`.
pub(super) fn load() -> Result<HashMap<String, String>> {
    let path = |name| {
        env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    match path("HADOOP_CONF_DIR").or_else(|| Some(path("HADOOP_HOME")?.join("etc/hadoop"))) {
        Some(directory) => load_from(&directory).context("Hadoop's configuration"),
        None => Ok(HashMap::new()),
    }
}

fn load_from(directory: &Path) -> Result<HashMap<String, String>> {
    let mut reader = Reader {
        directory: directory.to_owned(),
        ..Reader::default()
    };
    for file in ["core-site.xml", "hdfs-site.xml"].map(|it| directory.join(it)) {
        if file.exists() {
            reader
                .read(&file)
                .with_context(|| file.display().to_string())?;
        }
    }
    let resolved = reader.values.iter().map(|(name, value)| {
        let value = expand(value, &reader.values, |name| env::var(name).ok());
        (name.clone(), value.trim().to_owned())
    });
    Ok(resolved.collect())
}

#[derive(Default)]
struct Reader {
    directory: PathBuf,
    values: HashMap<String, String>,
    finals: HashSet<String>,
    /// The current file and those that include it.
    open_files: HashSet<PathBuf>,
}

impl Reader {
    fn read(&mut self, file: &Path) -> Result<()> {
        let canonical = file.canonicalize()?;
        ensure!(
            self.open_files.insert(canonical.clone()),
            "it includes itself"
        );
        let xml = text::read_to_string(file)?;
        // The parser borrows an entity's text. Leaking it is harmless, as a command loads it once.
        let entity =
            |_: Option<&str>, uri: &str| match text::read_to_string(&file.with_file_name(uri)) {
                Ok(text) => Ok(Some(&*text.leak())),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(format!("{uri}: {error}")),
            };
        let options = ParsingOptions {
            allow_dtd: true,
            entity_resolver: Some(&entity),
            ..ParsingOptions::default()
        };
        self.visit(Document::parse_with_options(&xml, options)?.root(), file)?;
        self.open_files.remove(&canonical);
        Ok(())
    }

    fn visit(&mut self, parent: Node<'_, '_>, file: &Path) -> Result<()> {
        for node in parent.children() {
            match node.tag_name().name() {
                "property" => self.set(node),
                "include" => self.include(node, file)?,
                _ => self.visit(node, file)?,
            }
        }
        Ok(())
    }

    fn include(&mut self, node: Node<'_, '_>, file: &Path) -> Result<()> {
        let href = node.attribute("href").context("xi:include has no href")?;
        let path = href.strip_prefix("file:").unwrap_or(href);
        ensure!(
            !path.contains("://"),
            "xi:include {href}: only local files can be included"
        );
        // Hadoop searches its class path first, which begins with the configuration directory.
        let candidates = [self.directory.join(path), file.with_file_name(path)];
        if let Some(included) = candidates.iter().find(|it| it.exists()) {
            return self
                .read(included)
                .with_context(|| format!("xi:include {href}"));
        }
        let fallback = child(node, "fallback")
            .with_context(|| format!("xi:include {href}: no such file, and no xi:fallback"))?;
        self.visit(fallback, file)
    }

    fn set(&mut self, property: Node<'_, '_>) {
        let field = |name| match child(property, name) {
            Some(node) => node
                .children()
                .filter(Node::is_text)
                .filter_map(|it| it.text())
                .collect(),
            None => property.attribute(name).unwrap_or_default().to_owned(),
        };
        let (name, value): (String, String) = (field("name").trim().to_owned(), field("value"));
        if !value.is_empty() && !self.finals.contains(&name) {
            self.values.insert(name.clone(), value);
        }
        if field("final") == "true" {
            self.finals.insert(name);
        }
    }
}

fn child<'a, 'xml>(parent: Node<'a, 'xml>, name: &str) -> Option<Node<'a, 'xml>> {
    parent.children().find(|it| it.tag_name().name() == name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    /// The value of `a` if `core-site.xml` has this body.
    fn value(body: &str) -> anyhow::Result<String> {
        let directory = tempfile::tempdir()?;
        let head = "\u{feff}<!DOCTYPE configuration [<!ENTITY e SYSTEM 'sub/inner.xml'>]>\r\n";
        let xi = "xmlns:xi='http://www.w3.org/2001/XInclude'";
        fs::create_dir(directory.path().join("sub"))?;
        for (name, xml) in [
            (
                "core-site.xml",
                format!("{head}<configuration {xi}>{body}</configuration>"),
            ),
            ("hdfs-site.xml", "<property name='b' value='later'/>".into()),
            (
                "sub/outer.xml",
                format!("<xi:include {xi} href='inner.xml'/>"),
            ),
            ("sub/inner.xml", "<property name='a' value='inner'/>".into()),
        ] {
            fs::write(directory.path().join(name), xml)?;
        }
        Ok(super::load_from(directory.path())?["a"].clone())
    }

    #[test]
    fn the_last_definition_counts_unless_one_is_final() {
        let pieces = [
            (
                "<property><name> a </name><value> x<!-- -->${b}\n</value></property>",
                "xlater",
            ),
            (
                "<property name='a' value='final'><final>true</final></property>",
                "final",
            ),
            ("<xi:include href='sub/outer.xml'/>", "inner"),
            (
                "<xi:include href='none'><xi:fallback>&e;</xi:fallback></xi:include>",
                "inner",
            ),
            (
                "<property name='a' value='set'/><property name='a'><value/></property>",
                "set",
            ),
        ];
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..100 {
            let (body, values): (String, Vec<&str>) =
                (0..3).map(|_| *pieces.choose(&mut rng).unwrap()).unzip();
            let expected = if values.contains(&"final") {
                "final"
            } else {
                values[2]
            };
            assert_eq!(value(&body).unwrap(), expected, "{body}");
        }
    }

    #[test]
    fn a_bad_include_is_refused_with_its_cause() {
        for (href, cause) in [
            ("none", "no such file"),
            ("sub/../core-site.xml", "includes itself"),
            ("http://host.invalid/a", "only local files"),
        ] {
            let error = value(&format!("<xi:include href='{href}'/>")).unwrap_err();
            assert!(format!("{error:#}").contains(cause), "{error:#}");
        }
    }
}
