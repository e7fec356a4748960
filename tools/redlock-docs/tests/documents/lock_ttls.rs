//! Each lock name has one TTL in all examples and help texts.
//!
//! The restart guard protects a lock only if all its clients have the same TTL, and readers combine
//! lines from several pages.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::{FILES, read};

const DEFAULT_SECONDS: u64 = 10;
/// The default TTL of `redlock acquire`.
const ACQUIRE_SECONDS: u64 = 600;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ttl {
    Seconds(u64),
    /// A value that the example computes, so no other example can have it. Contains the page.
    Computed(&'static str),
}

#[test]
fn each_lock_name_has_one_ttl() {
    let mut uses = BTreeMap::<String, BTreeMap<Ttl, BTreeSet<&str>>>::new();
    for path in FILES.iter().filter(|path| is_read_by_users(path)) {
        let text = read(path).replace("\\\n", " ");
        for (name, ttl) in commands(&text).chain(acquires(path, &text)) {
            let ttls = uses.entry(without_id(name)).or_default();
            ttls.entry(ttl).or_default().insert(path);
        }
    }

    assert!(uses.len() > 20, "{uses:#?}");
    assert!(uses["lock:nightly-report"][&Ttl::Seconds(60)].len() >= 4);
    uses.retain(|_, ttls| ttls.len() > 1);
    assert!(uses.is_empty(), "{uses:#?}");
}

fn is_read_by_users(path: &str) -> bool {
    let is_source = path.ends_with(".rs") && !path.contains("tests") && !path.starts_with("tools/");
    is_source || (path.ends_with(".md") && path != "CHANGELOG.md")
}

/// Returns the lock of each `redlock run` and `redlock acquire`, in a shell line or a YAML list.
fn commands(text: &str) -> impl Iterator<Item = (&str, Ttl)> {
    let commands = text.lines().flat_map(|line| line.split("redlock").skip(1));
    commands.filter_map(|command| {
        let words = command.split([' ', ',', '=', '"', '`']);
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
        let default = match *words.first()? {
            "run" => DEFAULT_SECONDS,
            "acquire" => ACQUIRE_SECONDS,
            _ => return None,
        };

        let name = words.iter().position(|word| word.starts_with("lock:"))?;
        let option = words[..name].windows(2).find(|pair| pair[0] == "--ttl");
        let seconds = option.map_or(default, |pair| argument_seconds(pair[1]));
        Some((words[name], Ttl::Seconds(seconds)))
    })
}

fn argument_seconds(argument: &str) -> u64 {
    let (number, unit) = argument.split_at(argument.len() - 1);
    let factor = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        _ => panic!("unknown unit in --ttl {argument}"),
    };
    number.parse::<u64>().unwrap() * factor
}

/// Returns each lock that Rust code names in the call that starts an acquire or an election.
fn acquires<'a>(path: &'static str, text: &'a str) -> impl Iterator<Item = (&'a str, Ttl)> {
    text.match_indices("\"lock:").filter_map(move |(at, _)| {
        let (before, after) = (&text[..at], &text[at + 1..]);
        let calls = ["acquire(", "elect(", "format!("];
        if !calls.iter().any(|call| before.ends_with(call)) {
            return None;
        }

        let (name, rest) = after.split_once('"')?;
        let statement = rest.split([';', '{']).next()?;
        let Some((_, argument)) = statement.split_once(".ttl(") else {
            return Some((name, Ttl::Seconds(DEFAULT_SECONDS)));
        };

        let (variable, _) = argument.split_once(')')?;
        let seconds = variable_seconds(before, variable);
        Some((name, seconds.map_or(Ttl::Computed(path), Ttl::Seconds)))
    })
}

/// Returns the value of the last definition of `variable`, if that is a literal number of seconds.
fn variable_seconds(code: &str, variable: &str) -> Option<u64> {
    let starts = [format!("let {variable} ="), format!("const {variable}:")];
    let is_definition = |line: &&str| starts.iter().any(|start| line.contains(start));
    let definition = code.lines().rfind(is_definition)?;

    let (_, value) = definition.split_once("= Duration::from_secs(")?;
    value.split_once(");")?.0.parse().ok()
}

/// Makes `lock:account:7` and `lock:account:{id}` the same name.
fn without_id(name: &str) -> String {
    let is_id = |part: &str| part.starts_with(|first: char| first == '{' || first.is_ascii_digit());
    let parts = name
        .split(':')
        .map(|part| if is_id(part) { "ID" } else { part });
    Vec::from_iter(parts).join(":")
}
