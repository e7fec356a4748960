//! Checks the RESP decoder and the parsers of its replies, without a client.

use super::check_printable;
use crate::simulate::Dice;
use redlock_core::Address;
use redlock_core::config::Endpoint;
use redlock_core::internals::cluster::{Redirect, SLOTS, SlotMap};
use redlock_core::internals::push::Push;
use redlock_core::internals::{Handshake, Progress, Step, TOKEN_DIGITS};
use redlock_core::internals::{decode::Decoder, frame::Protocol, reply::Reply, sentinel::Report};
use std::sync::LazyLock;

/// The number of bytes at the start of an input that choose the protocol, the frame limit, the
/// size of a read and the check. The corpus depends on the order of the lists below.
const HEAD_LEN: usize = 4;

const PROTOCOLS: [Protocol; 3] = [Protocol::Resp3, Protocol::Resp2, Protocol::Negotiating];

/// The inputs are too short to reach the default limit, so the other two are small.
const FRAME_LIMITS: [Option<usize>; 3] = [None, Some(16), Some(100)];

const MAX_READ: usize = 64;

const CHECKS: [Check; 7] = [
    check_error,
    |reply| check_handshake(Step::Hello, reply),
    |reply| check_handshake(Step::Info, reply),
    |reply| check_handshake(Step::Cluster, reply),
    check_slot_map,
    check_sentinel_report,
    check_push,
];

/// The checks have no state, so further replies would only slow the search.
const CHECKED_REPLIES: usize = 2;

type Check = fn(&Reply) -> Result<(), String>;

/// What a decoder made of a stream.
#[derive(Debug, Default, PartialEq)]
struct Decoded {
    /// Each reply, with the offset of its end.
    replies: Vec<(Reply, usize)>,
    /// The message without its excerpt, which depends on how much input had arrived.
    violation: Option<String>,
}

/// Decodes a stream both whole and in short reads, and passes its replies to one parser. The first
/// four bytes choose the settings, and the rest is the stream.
///
/// # Errors
///
/// Fails if the two results differ, a frame does not end with CRLF, a parser returns an invalid
/// value, or a message contains a control character.
pub fn decoder(bytes: &[u8]) -> Result<(), String> {
    let (head, stream) = bytes.split_at_checked(HEAD_LEN).unwrap_or((bytes, &[]));
    let mut dice = Dice::bytes(head);
    let protocol = dice.pick(&PROTOCOLS);
    let limit = dice.pick(&FRAME_LIMITS);
    let read_len = 1 + dice.index(MAX_READ);
    let check = dice.pick(&CHECKS);

    let whole = decode(protocol, limit, stream, usize::MAX)?;
    let split = decode(protocol, limit, stream, read_len)?;
    if whole != split {
        return Err(format!(
            "whole: {whole:?}\nin reads of {read_len}: {split:?}"
        ));
    }

    for (reply, _) in whole.replies.iter().take(CHECKED_REPLIES) {
        check(reply)?;
    }

    // A mutation rarely keeps a string's declared length correct, so the stream also serves as the
    // contents of one.
    check(&Reply::Bulk(stream.to_vec().into()))
}

fn decode(
    protocol: Protocol,
    limit: Option<usize>,
    stream: &[u8],
    read_len: usize,
) -> Result<Decoded, String> {
    let mut decoder = limit.map_or_else(Decoder::new, Decoder::with_max_frame);
    decoder.set_protocol(protocol);

    let mut decoded = Decoded::default();
    let mut received = 0;
    for mut input in stream.chunks(read_len) {
        received += input.len();
        while let Some(result) = decoder.next(&mut input).transpose() {
            let reply = match result {
                Ok(reply) => reply,
                Err(violation) => {
                    decoded.violation = Some(check_violation(violation.to_string(), decoder)?);
                    return Ok(decoded);
                }
            };

            let end = received - input.len();
            if !stream.split_at(end).0.ends_with(b"\r\n") {
                return Err(format!("{reply} ends at offset {end} without CRLF"));
            }
            decoded.replies.push((reply, end));
        }

        if !input.is_empty() {
            return Err(format!("{} bytes were not consumed", input.len()));
        }
    }
    Ok(decoded)
}

/// Checks that no reply follows a violation, and returns its message without the excerpt.
fn check_violation(mut message: String, mut decoder: Decoder) -> Result<String, String> {
    check_printable(&message)?;
    if decoder.next(&mut b"+OK\r\n".as_slice()).is_ok() {
        return Err(format!("the decoder continued after: {message}"));
    }

    message.truncate(message.find(':').unwrap_or(message.len()));
    Ok(message)
}

fn check_error(reply: &Reply) -> Result<(), String> {
    let Reply::Error(error) = reply else {
        return Ok(());
    };
    check_printable(&error.to_string())?;

    let Some(redirect) = Redirect::parse(error, &asked_address()?) else {
        return Ok(());
    };
    // A redirected command is sent again, so it must not have run.
    if redirect.slot >= SLOTS || !error.is_not_applied() {
        return Err(format!("{error} was read as {redirect:?}"));
    }
    check_endpoint(redirect.to)
}

/// Answers `step` with `reply`, and then ends the flight so that the handshake uses the answer.
fn check_handshake(step: Step, reply: &Reply) -> Result<(), String> {
    let address = asked_address()?;
    let mut handshake = Handshake::default();

    let pong = Reply::Simple("PONG".into());
    for (step, reply) in [(step, reply.clone()), (Step::Ping, pong)] {
        if let Progress::Failed(fault) = handshake.on_reply(step, reply, &address, None) {
            return check_printable(&fault.to_string());
        }
    }

    let run_id = handshake.greeting.info.and_then(|info| info.run_id);
    check_printable(&run_id.unwrap_or_default())
}

fn check_slot_map(reply: &Reply) -> Result<(), String> {
    let Some(map) = SlotMap::parse(reply, &asked_address()?) else {
        return Ok(());
    };

    for (slots, primary) in &map.ranges {
        if slots.is_empty() || *slots.end() >= SLOTS || !map.members.contains(primary) {
            return Err(format!("invalid slot map: {map:?}"));
        }
    }
    map.members.into_iter().try_for_each(check_endpoint)
}

/// Reads `reply` as the answer to each of the two queries.
fn check_sentinel_report(reply: &Reply) -> Result<(), String> {
    let primary = Reply::Array(vec![Reply::Simple("a".into()), Reply::Integer(1)]);
    if !matches!(Report::parse(reply, &primary), Report::Primary(_)) {
        return Err(format!("the state {reply} hid the primary"));
    }

    match Report::parse(&Reply::Null, reply) {
        Report::Primary(view) => check_endpoint(view.primary),
        Report::Failed(fault) => check_printable(&fault.to_string()),
        Report::UnknownService => Ok(()),
    }
}

/// Reads a string as the text of a Pub/Sub message, and any other reply as a whole frame.
fn check_push(reply: &Reply) -> Result<(), String> {
    let frame = if matches!(reply, Reply::Bulk(_)) {
        let kind = Reply::Simple("message".into());
        Reply::Push(vec![kind, Reply::Null, reply.clone()])
    } else {
        reply.clone()
    };

    let Some(push) = Push::parse(&frame) else {
        return Ok(());
    };
    // If a command's reply were taken for a push, later replies would go to the wrong commands.
    let is_frame_valid = matches!(frame, Reply::Push(_) | Reply::Array(_));
    let has_bad_token = matches!(push, Push::Queue { token, .. } if token.len() != TOKEN_DIGITS);
    if !is_frame_valid || has_bad_token {
        return Err(format!("{frame} was read as {push:?}"));
    }
    Ok(())
}

/// An endpoint that a server announces must be one that a user could have written.
fn check_endpoint(endpoint: Endpoint) -> Result<(), String> {
    let address = asked_address()?.with_endpoint(endpoint);
    if Address::parse(&address.to_string()).is_ok_and(|parsed| parsed == address) {
        Ok(())
    } else {
        Err(format!("{address} does not parse to itself"))
    }
}

/// Returns the address of the server that sends the replies.
fn asked_address() -> Result<Address, String> {
    static ADDRESS: LazyLock<Result<Address, String>> =
        LazyLock::new(|| Address::parse("seed").map_err(|error| error.to_string()));
    ADDRESS.clone()
}
