//! What `redlock run` and its supervisor tell each other: lines of JSON, on a socket that is the supervisor's standard input.
//! That one of them is gone is the end of the other's input.

use core::mem::MaybeUninit;
use std::io::{self, BufRead as _, BufReader, IoSlice, IoSliceMut};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, send, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// What the supervisor is told.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) enum Order {
    /// The lock is held until then, in nanoseconds of [`clock::of_the_machine`](crate::clock::of_the_machine).
    HeldUntil(u64),
    /// The lock is not held any more.
    Lost,
    /// This signal was sent to `redlock run`, and means the command.
    Signal(i32),
}

/// What the supervisor tells. Processes are given by their numbers.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) enum Report {
    /// The command runs, and leads the process group of this number.
    Started(i32),
    /// It could not be started, for this error of the system.
    NotStarted(i32),
    /// It was stopped by this signal.
    Stopped(i32),
    /// This process may not be signalled, and so not be ended.
    OutOfReach(i32),
    /// The command itself has ended, by this signal if by one.
    Over(Option<i32>),
    /// The command has ended, and has left these running.
    Left(Vec<i32>),
    /// All were asked to end.
    Asked,
    /// All were killed, and these are not gone.
    Killed(Vec<i32>),
    /// Nothing is left; the command's exit code, as shells count it.
    Ended(u8),
}

/// Sends a line, or drops it: whoever does not read must not hold up who watches a lock.
pub(crate) fn tell(link: &UnixStream, line: &impl Serialize) {
    if let Ok(mut line) = serde_json::to_vec(line) {
        line.push(b'\n');
        let _dropped = send(link, &line, SendFlags::DONTWAIT);
    }
}

/// What the other side tells, until it is gone.
pub(crate) fn told<T: DeserializeOwned>(link: UnixStream) -> impl Iterator<Item = T> {
    let lines = BufReader::new(link).lines().map_while(Result::ok);
    lines.filter_map(|line| serde_json::from_str(&line).ok())
}

/// Hands over our standard input, for the command. Comes before all lines.
///
/// # Errors
///
/// Those of the system.
pub(crate) fn hand_over_stdin(link: &UnixStream) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut rights = SendAncillaryBuffer::new(&mut space);
    let stdin = io::stdin();
    let stdin = [stdin.as_fd()];
    rights.push(SendAncillaryMessage::ScmRights(&stdin));
    sendmsg(link, &[IoSlice::new(b"\n")], &mut rights, SendFlags::empty())?;
    Ok(())
}

/// Takes what was [handed over](hand_over_stdin).
///
/// # Errors
///
/// Those of the system; nothing was handed over.
pub(crate) fn take_stdin(link: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut rights = RecvAncillaryBuffer::new(&mut space);
    recvmsg(link, &mut [IoSliceMut::new(&mut [0])], &mut rights, RecvFlags::empty())?;
    let stdin = rights.drain().find_map(|message| {
        if let RecvAncillaryMessage::ScmRights(mut files) = message { files.next() } else { None }
    });
    let stdin = stdin.ok_or(io::ErrorKind::UnexpectedEof)?;
    fcntl_setfd(&stdin, FdFlags::CLOEXEC)?;
    Ok(stdin)
}
