//! Names, times and errors as text, for this crate's messages and those of `dfs`.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use cairn_client::Error;

/// A name or path as text: what is not UTF-8, control characters and backslashes are escaped.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            // A backslash, too, or a new line could not be told from the two characters that stand for it.
            if char.is_control() || char == '\\' {
                text.extend(char.escape_default());
            } else {
                text.push(char);
            }
        }
        for byte in chunk.invalid() {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// How long something was, in the two largest units.
pub fn duration_short(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match () {
        () if seconds < 60 => format!("{seconds} s"),
        () if minutes < 60 => format!("{minutes} min {} s", seconds % 60),
        () if hours < 24 => format!("{hours} h {} min", minutes % 60),
        () => format!("{days} d {} h", hours % 24),
    }
}

/// An error and its causes, without those that only say again what stands before them.
pub fn told(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = without_number(&cause.to_string());
        if text.is_empty() {
            text = cause;
        } else if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Without the number that the standard library adds to the kernel's errors.
pub fn without_number(text: &str) -> String {
    let mut text = text.to_owned();
    while let Some(start) = text.find(" (os error ") {
        let Some(length) = text[start..].find(')') else {
            break;
        };
        text.replace_range(start..=start + length, "");
    }
    text
}

/// An error about a path that was handled by its inode: names the path.
pub fn about(path: &[u8], error: &Error) -> String {
    match error {
        Error::Refused { failure, .. } if adds_nothing(path, &failure.message) => {
            format!("{}: {}", escape(path), failure.code.text())
        }
        Error::Refused { failure, .. } => {
            format!(
                "{}: {} ({})",
                escape(path),
                failure.code.text(),
                failure.message
            )
        }
        Error::OutcomeUnknown { .. } | Error::Unreachable { .. } | Error::DataLost { .. } => {
            let text = error.to_string();
            let rest = text.strip_prefix(&format!("{}: ", error.subject()));
            format!("{}: {}", escape(path), rest.unwrap_or(&text))
        }
    }
}

/// Whether an answer only names the path again, or its inode.
pub fn adds_nothing(path: &[u8], message: &str) -> bool {
    let normal = cairn_client::normalise(path).unwrap_or_default();
    let number = message.strip_prefix("inode ").unwrap_or(message);
    number.bytes().all(|byte| byte.is_ascii_digit())
        || message == escape(path)
        || message == escape(&normal)
}

/// A failure of this machine's own files, worded like the cluster's.
pub fn local_error(path: &Path, error: &io::Error) -> String {
    use std::os::unix::ffi::OsStrExt;
    let text = without_number(&error.to_string());
    match path.as_os_str().as_bytes() {
        b"" => format!("'': {text}"),
        path => format!("{}: {text}", escape(path)),
    }
}
