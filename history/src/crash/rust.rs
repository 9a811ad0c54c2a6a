//! Finds the place of a Rust panic. The most common ones have no message of their own, so only that tells them apart.

use serde::{Deserialize, Serialize};

/// The beginnings of the messages that come from the standard library or the compiler.
const GENERIC_MESSAGES: [&str; 12] = [
    "called `",
    "index out of bounds",
    "range ",
    "slice index",
    "attempt to ",
    "no entry found for key",
    "explicit panic",
    "internal error: entered unreachable code",
    "not implemented",
    "not yet implemented",
    "assertion `left",
    "RefCell already",
];

/// The crates whose frames only pass a panic on.
const LIBRARIES: [&str; 5] = ["std", "core", "alloc", "__rustc", "hashbrown"];

/// The place of a panic, apart from its file. No part of it changes when other lines move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PanicPlace {
    /// The directory of the crate, unless it is the root of its workspace.
    pub package: Option<String>,
    /// The innermost function of the program, if the panic has a backtrace.
    pub function: Option<String>,
    /// The column, if the program has not chosen the message.
    pub column: Option<u32>,
}

impl PanicPlace {
    /// Returns `None` if the error and the lines after it name no more than a file.
    pub(super) fn find(error: &str, rest: &[&str]) -> Option<Box<Self>> {
        let (path, position) = source_path(error)?;
        let message = super::trace::without_thread_and_place(error);
        let is_generic = GENERIC_MESSAGES.iter().any(|start| message.starts_with(start));
        let column = position.split([':', ' ']).nth(1).and_then(|number| number.parse().ok());

        let place = Self {
            package: package(path).map(str::to_owned),
            function: function(rest),
            column: column.filter(|_| is_generic),
        };
        (place != Self::default()).then(|| Box::new(place))
    }
}

/// Returns the path below `src` of the first Rust file that a text mentions with a line number.
pub(super) fn source_file(text: &str) -> Option<String> {
    let (path, _) = source_path(text)?;
    let within_crate = path.rsplit_once("src/").map(|(_, rest)| rest);
    let name = within_crate.or_else(|| path.rsplit('/').next())?;
    (!name.is_empty()).then(|| format!("{name}.rs"))
}

/// Returns the whole path of that file without its extension, and the text from its line number on.
fn source_path(text: &str) -> Option<(&str, &str)> {
    let (before, position) = text.split_once(".rs:")?;
    Some((before.rsplit([' ', '\t', '\'', '"', '(', '[']).next()?, position))
}

/// Cargo gives the members of a workspace relative paths. An absolute one may begin with any build directory.
fn package(path: &str) -> Option<&str> {
    let (directory, file) = path.trim_start_matches("./").rsplit_once("/src/")?;
    if !directory.starts_with('/') {
        return Some(directory);
    }

    let name = directory.rsplit('/').next()?;
    let is_version = |text: &str| text.starts_with(|c: char| c.is_ascii_digit()) && text.contains('.');
    let mut dashes = name.match_indices('-').map(|(index, _)| index);
    let version_at = dashes.rfind(|index| name[index + 1..].split('-').next().is_some_and(is_version));
    match version_at {
        Some(index) => Some(&name[..index]),
        // A checkout of a dependency is named after its commit.
        None => Some(name).filter(|name| file == "lib" && !name.bytes().all(|byte| byte.is_ascii_hexdigit())),
    }
}

/// Returns the innermost function of the program in the backtrace of a panic, such as `Raft::advance_commit`.
fn function(lines: &[&str]) -> Option<String> {
    let own = lines.iter().take_while(|line| !line.contains(" panicked at "));
    let backtrace = own.skip_while(|line| !line.starts_with("stack backtrace:"));
    backtrace.filter_map(|line| frame_path(line)).find_map(|path| {
        let segments = Vec::from_iter(path.split("::").filter(|segment| is_name(segment)));
        match segments[..] {
            [first, ..] if LIBRARIES.contains(&first) => None,
            [_, name] => Some(name.to_owned()),
            [_, .., owner, name] => Some(format!("{owner}::{name}")),
            _ => None,
        }
    })
}

/// Returns the path in a frame such as `4: <kv::Log<T> as kv::Storage>::append`, without its generics and its trait.
fn frame_path(line: &str) -> Option<String> {
    let (number, symbol) = line.trim_start().split_once(": ")?;
    number.parse::<u32>().ok()?;

    // A full backtrace has the address before each symbol, and a hash after the name of each crate.
    let symbol = symbol.split_once(" - ").map_or(symbol, |(_, symbol)| symbol);
    let mut path = String::new();
    let mut depth = 0_u32;
    for character in symbol.trim_start_matches([' ', '<', '&']).chars() {
        match character {
            '<' | '[' => depth += 1,
            '>' | ']' => depth = depth.saturating_sub(1),
            _ if depth == 0 => path.push(character),
            _ => {}
        }
    }

    let Some((owner, method)) = path.split_once(" as ") else {
        return Some(path);
    };
    let method = method.split("::").filter(|segment| is_name(segment)).last()?;
    owner.contains("::").then(|| format!("{owner}::{method}"))
}

/// Returns false for a closure, and for the hash at the end of a symbol.
fn is_name(segment: &str) -> bool {
    let is_hash = segment
        .strip_prefix('h')
        .is_some_and(|digits| digits.len() == 16 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    !segment.is_empty() && !is_hash && segment.chars().all(|c| c.is_alphanumeric() || c == '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_is_the_same_in_each_form_of_a_backtrace() {
        for frame in [
            "kv::wal::Log::append",
            "kv::wal::Log<T>::append::{{closure}}",
            "<kv::wal::Log<u8>>::append::<u64>::{closure#1}",
            "<kv::wal::Log<T> as kv::Storage<T>>::append",
            "    0x55d0c8a1 - kv::wal::Log::append::h0123456789abcdef",
            "    0x55d0c8a1 - <kv[9f3a]::wal::Log>::append",
        ] {
            let own = format!("   4: {frame}");
            let lines = [
                "stack backtrace:",
                "   0: rust_begin_unwind",
                "   1: core::panicking::panic_fmt",
                "             at /rustc/7/library/core/src/panicking.rs:75:14",
                "   2: <usize as core::slice::index::SliceIndex<[T]>>::index",
                "   3: <alloc::vec::Vec<T,A> as core::ops::index::Index<I>>::index",
                &own,
                "   5: kv::main",
            ];
            assert_eq!(function(&lines).as_deref(), Some("Log::append"), "{frame}");
        }

        assert_eq!(function(&["stack backtrace:", "   0: <unknown>"]), None);
        let of_another = ["thread 'b' panicked at a.rs:1:1:", "stack backtrace:", "   0: kv::main"];
        assert_eq!(function(&of_another), None);
    }

    #[test]
    fn package_has_no_version_and_no_build_directory() {
        for (path, expected) in [
            ("src/lib", None),
            ("crates/wal/src/lib", Some("crates/wal")),
            ("/build/7/wal/src/lib", Some("wal")),
            ("/build/job-7/src/wal/mod", None),
            ("/cargo/registry/src/index/raft-log-0.9.1-rc.2/src/a", Some("raft-log")),
            ("/cargo/git/checkouts/raft-1f/5ea7716/src/lib", None),
        ] {
            assert_eq!(package(path), expected, "{path}");
        }
    }
}
