//! What is mounted: the word before the mount point, as in fstab.

/// A cluster, a directory in it, or both.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source<'a> {
    /// As `--cluster` takes it; `None` for the configured one.
    pub(super) cluster: Option<&'a str>,
    /// An absolute path.
    pub(super) directory: Option<&'a str>,
}

impl<'a> Source<'a> {
    /// Reads `cairn:/PATH`, `cairn://NAME/PATH` and `NAMENODES:/PATH`, or the same without a path.
    pub(super) fn parse(word: &'a str) -> Self {
        let (cluster, directory) = match word.split_once(":/") {
            Some(("cairn", rest)) if rest.starts_with('/') => {
                let after_name = rest[1..].find('/').map_or(0, |at| rest.len() - 1 - at);
                word.split_at(word.len() - after_name)
            }
            Some((cluster, rest)) if !rest.starts_with('/') => {
                (cluster, &word[cluster.len() + 1..])
            }
            _ => (word, ""),
        };
        Self {
            cluster: Some(cluster).filter(|it| !matches!(*it, "" | "none" | "cairn" | "cairn://")),
            directory: Some(directory).filter(|it| !it.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Source;

    #[test]
    fn a_source_names_a_cluster_a_directory_or_both() {
        for (word, cluster, directory) in [
            ("cairn", None, None),
            ("cairn:/", None, Some("/")),
            ("cairn:/a:/b c", None, Some("/a:/b c")),
            ("cairn:///home", None, Some("/home")),
            ("cairn://east", Some("cairn://east"), None),
            ("cairn://east/home/", Some("cairn://east"), Some("/home/")),
            ("a:1,[::1]:1", Some("a:1,[::1]:1"), None),
            ("a:1,[::1]:1:/home", Some("a:1,[::1]:1"), Some("/home")),
        ] {
            assert_eq!(Source::parse(word), Source { cluster, directory }, "{word}");
        }
    }
}
