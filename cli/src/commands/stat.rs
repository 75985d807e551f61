//! `dfs stat`: all that is known of a file.

use std::ffi::OsString;
use std::io::{self, Write};

use cairn_protocol::file_time;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::storage::StorageUsage;
use cairn_protocol::snapshot::export_inode;
use clap::Args;
use serde_json::Value;

use crate::operands::{expand, stat_named};
use crate::output::{
    JsonArray, escape, json_attributes, kind_name, mode_string, time_in_full, utc_to_second,
};
use crate::paths::base_name;
use crate::session::Session;
use cairn_daemon::users::Users;

/// Show the metadata of files and directories.
///
/// Format sequences: %n name; %N name and symbolic link target; %s size; %b bytes that occupy
/// space; %F type; %a mode in octal; %A mode in symbolic form; %u and %U owner ID and name; %g and
/// %G group ID and name; %i inode number; %h number of hard links; %r replication factor; %o
/// maximum chunk size (the block size in HDFS); %x, %y, %z and %w access, modification, attribute
/// change and creation time; %X, %Y, %Z and %W the same times in seconds since 1970; %% a percent
/// sign; \n a newline; \t a tab.
///
/// With `dfs -stat`, the sequences have the same meaning as in `hdfs dfs -stat`.
#[derive(Debug, Args)]
pub(crate) struct Stat {
    /// Print this format, followed by a newline, for each path.
    #[arg(short = 'c', long)]
    format: Option<String>,
    /// Follow symbolic links.
    #[arg(short = 'L', long)]
    dereference: bool,
    /// Print a JSON array of objects.
    #[arg(long, conflicts_with = "format")]
    json: bool,
    /// Interpret format sequences as `hdfs dfs -stat` does.
    #[arg(long, hide = true)]
    as_hdfs: bool,
    /// Files and directories to show.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

/// What fills formats in, besides the attributes.
#[derive(Default)]
struct Filler {
    users: Users,
    chunk_bytes: u64,
    as_hdfs: bool,
}

impl Stat {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let mut filler = Filler {
            users: Users::default(),
            chunk_bytes: session.fs.settings().chunk_size,
            as_hdfs: self.as_hdfs,
        };
        let format = self.format.as_deref().or(self.as_hdfs.then_some("%y"));
        let mut json = JsonArray::default();
        for path in expand(session, &self.paths).await {
            let found = if self.dereference || self.as_hdfs {
                session.fs.stat(&path).await
            } else {
                stat_named(&session.fs, &path).await
            };
            let Some(attributes) = session.check(found) else {
                continue;
            };
            let is_wanted =
                format.is_none() && attributes.kind() == InodeKind::File && attributes.size > 0;
            // Snapshots and older leaders do not report it.
            let usage = match is_wanted {
                true => session.fs.storage_usage(&path).await.unwrap_or_default(),
                false => Vec::new(),
            };
            let codes = coded_layouts(&usage);
            let extents = Some(usage.iter().map(|it| it.extents).sum::<u64>()).filter(|it| *it > 0);
            if self.json {
                let mut object = json_attributes("path", &path, &attributes);
                object.extend(codes.map(|it| ("stored_as".to_owned(), it.into())));
                object.extend(extents.map(|it| ("extents".to_owned(), it.into())));
                json.element(&mut session.out, &Value::Object(object))?;
                continue;
            }
            let (uids, gids) = ([attributes.uid], [attributes.gid]);
            filler.users = session.accounts.describe(&session.fs, &uids, &gids).await?;
            match format {
                Some(format) => {
                    let text = filler.filled(format, &path, &attributes);
                    writeln!(session.out, "{text}")?;
                }
                None => print(&mut session.out, &path, &attributes, &filler)?,
            }
            if let Some(extents) = extents {
                writeln!(session.out, "Extents: {extents}")?;
            }
            if let Some(codes) = codes {
                writeln!(session.out, "Stored: {}", codes.join(", "))?;
            }
        }
        if self.json {
            json.end(&mut session.out)?;
        }
        Ok(())
    }
}

/// The layouts of a file, if any is coded.
fn coded_layouts(usage: &[StorageUsage]) -> Option<Vec<String>> {
    let mut layouts = Vec::from_iter(usage.iter().map(|it| it.layout.to_string()));
    layouts.dedup();
    usage
        .iter()
        .any(|it| it.layout.code.is_some())
        .then_some(layouts)
}

fn print(
    out: &mut impl Write,
    path: &[u8],
    attributes: &Attributes,
    filler: &Filler,
) -> io::Result<()> {
    let text = |format: &str| filler.filled(format, path, attributes);
    writeln!(out, "{}", text("  File: %N"))?;
    writeln!(
        out,
        "{}",
        text("  Size: %-14s Space: %-14b Replicas: %-3r %F")
    )?;
    writeln!(out, "{}", text(" Inode: %-14i Links: %h"))?;
    writeln!(
        out,
        "{}",
        text("Access: (%4a/%A)  Uid: (%u/%U)  Gid: (%g/%G)")
    )?;
    writeln!(
        out,
        "{}",
        text("Access: %x\nModify: %y\nChange: %z\n Birth: %w")
    )
}

impl Filler {
    fn filled(&self, format: &str, path: &[u8], attributes: &Attributes) -> String {
        let mut text = String::with_capacity(format.len() * 2);
        let mut letters = format.chars().peekable();
        while let Some(letter) = letters.next() {
            match (letter, letters.peek().copied()) {
                ('\\', Some('n')) => text.push('\n'),
                ('\\', Some('t')) => text.push('\t'),
                ('\\', Some('\\')) => text.push('\\'),
                ('%', Some(_)) => {
                    let mut width = String::new();
                    while let Some(digit) =
                        letters.next_if(|next| next.is_ascii_digit() || *next == '-')
                    {
                        width.push(digit);
                    }
                    let Some(directive) = letters.next() else {
                        break;
                    };
                    let value = self.value(directive, path, attributes);
                    let left = width.starts_with('-');
                    let width = width
                        .trim_start_matches('-')
                        .parse::<usize>()
                        .unwrap_or(0)
                        .min(1000);
                    if left {
                        text.push_str(&format!("{value:<width$}"));
                    } else {
                        text.push_str(&format!("{value:>width$}"));
                    }
                    continue;
                }
                _ => {
                    text.push(letter);
                    continue;
                }
            }
            letters.next();
        }
        text
    }

    fn value(&self, directive: char, path: &[u8], attributes: &Attributes) -> String {
        if self.as_hdfs
            && let Some(value) = self.value_of_hdfs(directive, path, attributes)
        {
            return value;
        }
        let seconds = |ns: u64| file_time::seconds(ns).to_string();
        match directive {
            'n' => escape(path),
            'N' if attributes.kind() == InodeKind::Symlink => {
                format!("{} -> {}", escape(path), escape(&attributes.symlink_target))
            }
            'N' => escape(path),
            's' => attributes.size.to_string(),
            'b' => attributes.allocated.to_string(),
            'F' => kind_name(attributes.kind()).to_owned(),
            'a' => format!("{:o}", attributes.mode),
            'A' => mode_string(attributes.kind(), attributes.mode),
            'u' => attributes.uid.to_string(),
            'U' => self.users.user_name(attributes.uid),
            'g' => attributes.gid.to_string(),
            'G' => self.users.group_name(attributes.gid),
            'i' => export_inode(attributes.inode).to_string(),
            'h' => attributes.nlink.to_string(),
            'r' => attributes.replication.to_string(),
            'o' => self.chunk_bytes.to_string(),
            'x' => time_in_full(attributes.atime_ns),
            'y' => time_in_full(attributes.mtime_ns),
            'z' => time_in_full(attributes.ctime_ns),
            'w' => time_in_full(attributes.btime_ns),
            'X' => seconds(attributes.atime_ns),
            'Y' => seconds(attributes.mtime_ns),
            'Z' => seconds(attributes.ctime_ns),
            'W' => seconds(attributes.btime_ns),
            '%' => "%".to_owned(),
            other => format!("%{other}"),
        }
    }

    /// Where `hdfs dfs` means something else.
    fn value_of_hdfs(
        &self,
        directive: char,
        path: &[u8],
        attributes: &Attributes,
    ) -> Option<String> {
        let milliseconds = |ns: u64| file_time::milliseconds(ns).to_string();
        Some(match directive {
            'A' => mode_string(attributes.kind(), attributes.mode)[1..].to_owned(),
            'b' => attributes.size.to_string(),
            'g' => self.users.group_name(attributes.gid),
            'n' => escape(&base_name(path)),
            'o' if attributes.kind() != InodeKind::File => "0".to_owned(),
            'u' => self.users.user_name(attributes.uid),
            'x' => utc_to_second(attributes.atime_ns),
            'X' => milliseconds(attributes.atime_ns),
            'y' => utc_to_second(attributes.mtime_ns),
            'Y' => milliseconds(attributes.mtime_ns),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::{Attributes, InodeKind};

    use super::Filler;

    #[test]
    fn formats_are_filled_in() {
        let attributes = Attributes {
            kind: InodeKind::Symlink as i32,
            mode: 0o777,
            size: 4,
            inode: 9,
            mtime_ns: 1_500_000_000_123_456_789,
            symlink_target: b"/t\xff".to_vec(),
            ..Attributes::default()
        };
        let text = |format| Filler::default().filled(format, b"/l", &attributes);
        assert_eq!(
            text("%n:%s:%i:%a:%A\\t%F"),
            "/l:4:9:777:lrwxrwxrwx\tsymbolic link"
        );
        assert_eq!(text("%N %Y %% %q"), "/l -> /t\\xff 1500000000 % %q");
        assert_eq!(text("[%5s][%-5s]"), "[    4][4    ]");
        assert_eq!(text("%"), "%");
        assert_eq!(text("\\"), "\\");
    }

    #[test]
    fn letters_of_hdfs_mean_what_they_mean_there() {
        let attributes = Attributes {
            kind: InodeKind::File as i32,
            mode: 0o640,
            size: 4,
            uid: 4_000_000,
            gid: 4_000_001,
            replication: 3,
            mtime_ns: 1_500_000_000_123_456_789,
            ..Attributes::default()
        };
        let filler = |as_hdfs| Filler {
            chunk_bytes: 1 << 27,
            as_hdfs,
            ..Filler::default()
        };
        let text = |format| filler(true).filled(format, b"/a/f", &attributes);
        assert_eq!(text("%a %A %b %F"), "640 rw-r----- 4 regular file");
        assert_eq!(text("%u:%g %n %o %r"), "4000000:4000001 f 134217728 3");
        assert_eq!(text("%y %Y"), "2017-07-14 02:40:00 1500000000123");
        assert_eq!(
            filler(false).filled("%n %o", b"/a/f", &attributes),
            "/a/f 134217728"
        );
    }
}
