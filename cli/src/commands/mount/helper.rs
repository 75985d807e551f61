//! `mount.cairn` and `umount.fuse`: the same program by the names under which mount(8) and umount(8) look for it, with the arguments that
//! these give.

use std::ffi::OsString;
use std::path::Path;

use super::source::Source;

/// What was typed for mount(8) or umount(8) as a command line of ours; `None` if the program was called by another name.
pub(crate) fn as_helper(arguments: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let mut arguments = arguments;
    let name = arguments.next()?;
    match Path::new(&name).file_name()?.to_str()? {
        // The second one is for changes of what is mounted, whose type is `fuse.cairn`: else fuse3's `mount.fuse` would be asked.
        "mount.cairn" | "mount.fuse.cairn" => Some(as_mount(arguments)),
        // It gives no subtype: this name stands for all file systems in user space.
        "umount.fuse" => Some(as_umount(arguments)),
        _ => None,
    }
}

/// `umount.fuse DIRECTORY [-flnrv] [-N NAMESPACE] [-t TYPE]`.
fn as_umount(mut arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut line: Vec<OsString> = vec!["dfs".into(), "umount".into(), "--any".into()];
    while let Some(argument) = arguments.next() {
        match argument.to_str() {
            Some("-N" | "-t") => drop(arguments.next()),
            Some(flags) if flags.starts_with('-') => {
                let known = flags.chars().filter(|flag| "lf".contains(*flag));
                line.extend(known.map(|flag| format!("-{flag}").into()));
            }
            _ => line.push(argument),
        }
    }
    line
}

/// `mount.cairn SOURCE DIRECTORY [-sfnvrw] [-N NAMESPACE] [-t TYPE] [-o OPTIONS]`.
fn as_mount(mut arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut line: Vec<OsString> = vec!["dfs".into(), "mount".into()];
    let mut source_known = false;
    while let Some(argument) = arguments.next() {
        match argument.to_str() {
            Some("-o") => {
                line.push("-o".into());
                line.extend(arguments.next().map(without_additions));
            }
            // Theirs to know: a namespace that we are in already, and our own type.
            Some("-N" | "-t") => drop(arguments.next()),
            Some(flags) if flags.starts_with('-') && flags.len() > 1 => {
                line.extend(flags.chars().skip(1).filter_map(flag));
            }
            source if !source_known => {
                source_known = true;
                // One that names nobody means the configured cluster.
                if let Some(cluster) = source.and_then(|it| Source::parse(it).cluster) {
                    line.extend(["--cluster".into(), cluster.into()]);
                }
                // By this word `mount -a` sees that it is mounted.
                line.extend(["--source".into(), argument]);
            }
            _ => line.push(argument),
        }
    }
    line
}

/// To `user=NAME` (who may mount) mount(8) adds these two by itself, and nobody can tell whether fstab has them: programs and devices
/// of a cluster do not get rights in that way.
fn without_additions(options: OsString) -> OsString {
    let Some(text) = options.to_str() else {
        return options;
    };
    if !text.split(',').any(|word| word.starts_with("user=")) {
        return options;
    }
    let kept = text
        .split(',')
        .filter(|word| !matches!(*word, "suid" | "dev"));
    kept.collect::<Vec<_>>().join(",").into()
}

fn flag(letter: char) -> Option<OsString> {
    match letter {
        // Pretend: look at everything, and mount nothing.
        'f' => Some("--fake".into()),
        's' => Some("--sloppy".into()),
        'r' => Some("-oro".into()),
        // No mtab, more words, writable: nothing for us to do.
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::as_helper;

    fn helper(line: &str) -> Option<String> {
        let words = as_helper(line.split(' ').map(Into::into))?;
        let words = words.iter().map(|word| word.to_str().unwrap());
        Some(words.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn mount_and_umount_call_us_by_other_names() {
        for (line, expected) in [
            (
                "/sbin/mount.cairn host:9000 /mnt -n -o rw,nosuid",
                "dfs mount --cluster host:9000 --source host:9000 /mnt -o rw,nosuid",
            ),
            (
                "/sbin/mount.fuse.cairn a:1 /mnt -o ro,remount",
                "dfs mount --cluster a:1 --source a:1 /mnt -o ro,remount",
            ),
            (
                "mount.cairn a:1,b:1 /mnt -sv -N /proc/7/ns/mnt -t cairn.x -o rw",
                "dfs mount --cluster a:1,b:1 --source a:1,b:1 /mnt --sloppy -o rw",
            ),
            (
                "mount.cairn cairn /mnt -o rw,user=ada,exec,suid,dev",
                "dfs mount --source cairn /mnt -o rw,user=ada,exec",
            ),
            (
                "mount.cairn cairn /mnt -o rw,user,suid,dev",
                "dfs mount --source cairn /mnt -o rw,user,suid,dev",
            ),
            (
                "/sbin/mount.cairn cairn /mnt -f -r",
                "dfs mount --source cairn /mnt --fake -oro",
            ),
            ("/sbin/umount.fuse /mnt", "dfs umount --any /mnt"),
            (
                "umount.fuse /mnt -lv -N 7 -t fuse.cairn",
                "dfs umount --any /mnt -l",
            ),
        ] {
            assert_eq!(helper(line).unwrap(), expected);
        }
        assert_eq!(helper("dfs mount /mnt -f"), None);
    }
}
