//! Decodes and classifies the commands that clients send.

use redlock_core::internals::batch::MAX_LOCK_KEYS;
use redlock_core::internals::script;
use std::sync::LazyLock;
use std::time::Duration;

/// Each possible number of keys in a command of a batch, as text.
static KEY_COUNTS: LazyLock<[String; MAX_LOCK_KEYS]> =
    LazyLock::new(|| std::array::from_fn(|count| count.to_string()));

#[derive(Clone, Copy, Debug)]
pub(super) enum Verb {
    Set,
    Raise,
    Release,
}

/// The commands of a payload.
pub(super) fn commands(payload: &[u8]) -> Vec<Vec<&[u8]>> {
    redlock_sim::decode_commands(payload).unwrap_or_default()
}

/// The commands of a payload, with each batch replaced by the commands that it stands for.
pub(super) fn single_commands(payload: &[u8]) -> Vec<Vec<&[u8]>> {
    let mut singles = Vec::new();
    for command in commands(payload) {
        match split_batch(&command) {
            Some(operations) => singles.extend(operations),
            None => singles.push(command),
        }
    }
    singles
}

/// Returns the operations of a batch as separate commands. A probe has none.
fn split_batch<'a>(command: &[&'a [u8]]) -> Option<Vec<Vec<&'a [u8]>>> {
    let [b"EVAL", text, key_count, rest @ ..] = command else {
        return None;
    };
    let name = script::name_of(text)?;
    let key_count: usize = str::from_utf8(key_count).ok()?.parse().ok()?;
    let (keys, arguments) = rest.split_at_checked(key_count)?;

    // Each fenced acquire has its own `SET`, so that batch stands for no other command.
    let (keys_each, arguments_each) = match name {
        "batch" => (1, 2),
        "shared_batch" => (3, 2),
        "fenced_raise_batch" => (2, 2),
        "release_all_batch" => (key_count / arguments.len(), 1),
        _ => return None,
    };

    let single = |(keys, own): (&[&'a [u8]], &[&'a [u8]])| {
        let (script, own) = match (name, own) {
            ("batch", [_, b"0"]) => (script::RELEASE, own.to_vec()),
            ("batch", _) => (script::EXTEND, own.to_vec()),
            ("shared_batch", _) => (script::SHARED_RELEASE, own.to_vec()),
            ("fenced_raise_batch", &[value, fence]) => {
                let retention = arguments[arguments.len() - 1];
                (script::FENCED_RAISE, vec![value, b"0", retention, fence])
            }
            _ => (script::RELEASE_ALL, own.to_vec()),
        };
        let head = ["EVAL", script, &KEY_COUNTS[keys_each]].map(str::as_bytes);
        [&head, keys, &own].concat()
    };
    let operations = keys.chunks(keys_each).zip(arguments.chunks(arguments_each));
    Some(operations.map(single).collect())
}

/// What a command does to which value, if it takes or ends a lock. See [`single_commands`] for
/// batches.
pub(super) fn classify<'a>(command: &[&'a [u8]]) -> Option<(Verb, &'a [u8])> {
    match command {
        [b"SET", _, value, b"NX", ..] => Some((Verb::Set, value)),
        [b"DELEX", _, b"IFEQ", value] | [b"DELIFEQ", _, value] => Some((Verb::Release, value)),
        [b"EVAL" | b"EVALSHA", script, keys, rest @ ..] => {
            let keys: usize = std::str::from_utf8(keys).ok()?.parse().ok()?;
            // This removes a queue entry, but keeps the key for a transfer or for `at_least`.
            if script::name_of(script) == Some("queue_leave")
                && rest.get(keys + 1) != Some(&b"0".as_slice())
            {
                return None;
            }
            Some((classify_script(script)?, rest.get(keys)?))
        }
        _ => None,
    }
}

fn classify_script(text: &[u8]) -> Option<Verb> {
    match script::name_of(text)? {
        "shared_set" | "shared_join" | "first_set" | "set_all" | "adopt" | "fenced_set"
        | "fenced_adopt" | "queue_join" | "fenced_repair" => Some(Verb::Set),
        "release" | "release_all" | "adopt_undo" | "queue_leave" | "shared_release" => {
            Some(Verb::Release)
        }
        "fenced_raise" => Some(Verb::Raise),
        _ => None,
    }
}

/// Returns each value that a command extends, with the new TTL.
pub(super) fn extensions<'a>(command: &[&'a [u8]]) -> impl Iterator<Item = (&'a [u8], Duration)> {
    let number = |word: &[u8]| str::from_utf8(word).ok()?.parse::<u64>().ok();
    let pairs = match command {
        [b"SET", _, _, b"IFEQ", value, b"PX", ttl] => vec![(*value, *ttl)],
        [b"EVAL" | b"EVALSHA", text, keys, rest @ ..]
            if matches!(
                script::name_of(text),
                Some("extend" | "extend_all" | "shared_extend" | "batch")
            ) =>
        {
            let keys = number(keys)
                .and_then(|keys| usize::try_from(keys).ok())
                .unwrap_or(0);
            let (pairs, _) = rest[keys..].as_chunks();
            pairs.iter().map(|&[token, ttl]| (token, ttl)).collect()
        }
        _ => Vec::new(),
    };

    // A TTL of zero stands for a release or a check.
    let extension = move |(value, ttl)| {
        let millis = number(ttl).filter(|millis| *millis > 0)?;
        Some((value, Duration::from_millis(millis)))
    };
    pairs.into_iter().filter_map(extension)
}

/// Returns whether a command extends a lock or confirms a reservation.
pub(super) fn sets_expiry(command: &[&[u8]]) -> bool {
    let script = command.get(1).and_then(|text| script::name_of(text));
    script == Some("fenced_count") || extensions(command).next().is_some()
}

/// Returns the lock value that `word` is a repair's placeholder for.
pub(super) fn placeholder_of(word: &[u8]) -> Option<&[u8]> {
    let (value, _) = str::from_utf8(word).ok()?.split_once(":repair-")?;
    Some(value.as_bytes())
}

/// Returns the same bytes for a command and its repetition, which may send a script's text in place
/// of its hash.
pub(super) fn identity(command: &[&[u8]]) -> Vec<u8> {
    match command {
        [b"EVAL" | b"EVALSHA", text, arguments @ ..] => [
            script::name_of(text).unwrap_or_default().as_bytes(),
            &arguments.join(&b' '),
        ]
        .concat(),
        _ => command.join(&b' '),
    }
}

/// Formats a payload for the timeline, with script names in place of their text.
pub(super) fn describe(payload: &[u8]) -> String {
    let word = |word: &&[u8]| {
        script::name_of(word).map_or_else(|| word.escape_ascii().to_string(), String::from)
    };
    let command = |words: &Vec<&[u8]>| words.iter().map(word).collect::<Vec<_>>().join(" ");
    commands(payload)
        .iter()
        .map(command)
        .collect::<Vec<_>>()
        .join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn every_release_of_a_batch_is_seen() {
        for (script, rest) in [
            (script::SHARED_BATCH, "6 k q r k q r first 1 second 1"),
            (script::RELEASE_ALL_BATCH, "4 k l m n first second"),
            (script::BATCH, "3 k l m first 0 extended 9 second 0"),
        ] {
            let words = ["EVAL", script].into_iter().chain(rest.split(' '));
            let parts: Vec<_> = words.map(str::as_bytes).collect();
            let payload = redlock_core::internals::command::encode(&parts);

            let commands = single_commands(&payload);
            let seen: Vec<_> = commands
                .iter()
                .filter_map(|command| classify(command))
                .collect();
            assert_matches!(
                seen[..],
                [(Verb::Release, b"first"), (Verb::Release, b"second")]
            );
        }
    }

    #[test]
    fn commands_are_told_apart() {
        let payload =
            b"*6\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n$2\r\nNX\r\n$2\r\nPX\r\n$1\r\n9\r\n\
            *3\r\n$7\r\nDELIFEQ\r\n$1\r\nk\r\n$1\r\nv\r\n";
        let commands = commands(payload);
        assert_eq!(commands.len(), 2);
        assert_matches!(classify(&commands[0]), Some((Verb::Set, b"v")));
        assert_matches!(classify(&commands[1]), Some((Verb::Release, b"v")));
    }
}
