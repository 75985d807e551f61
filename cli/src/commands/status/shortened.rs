//! The latest files that a power loss has shortened.

use std::io::{self, Write};

use cairn_protocol::messages::background::ShortenedFile;
use serde_json::{Map, Value};

use crate::output::{escape, json_name};

pub(super) fn print(out: &mut impl Write, files: &[ShortenedFile]) -> io::Result<()> {
    if !files.is_empty() {
        writeln!(out, "\nShortened after a power loss")?;
    }
    for file in files {
        let name = match file.path.is_empty() {
            true => format!("inode {}", file.inode),
            false => escape(&file.path).to_string(),
        };
        writeln!(
            out,
            "  {name}: lost {} bytes, kept {}",
            file.lost_bytes, file.size
        )?;
    }
    Ok(())
}

pub(super) fn as_json(files: &[ShortenedFile]) -> Value {
    Value::from_iter(files.iter().map(|file| {
        let numbers = [
            ("inode", file.inode),
            ("size", file.size),
            ("lost_bytes", file.lost_bytes),
            ("time_ms", file.time_ms),
        ];
        let mut object = Map::from_iter(numbers.map(|(key, it)| (key.to_owned(), it.into())));
        json_name(&mut object, "path", &file.path);
        object
    }))
}
