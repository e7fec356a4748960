//! Addresses at which a client finds something other than a working server.

use crate::free_port;
use crate::listener::Listener;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

/// How a [`FaultyNode`] fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Refuses connections.
    Refuses,
    /// Accepts connections and never replies.
    Silent,
    /// Closes every connection immediately.
    Closes,
    /// Closes the connection in the middle of the first reply.
    ClosesMidReply,
    /// Replies in HTTP.
    Http,
    /// Replies with binary data.
    Garbage,
    /// Has a hostname that does not resolve.
    Unresolvable,
}

impl Fault {
    /// All variants.
    pub const ALL: [Self; 7] = [
        Self::Refuses,
        Self::Silent,
        Self::Closes,
        Self::ClosesMidReply,
        Self::Http,
        Self::Garbage,
        Self::Unresolvable,
    ];
}

/// A node that always fails in the same way.
pub struct FaultyNode {
    url: String,
    _listener: Option<Listener>,
}

impl FaultyNode {
    /// Starts a node with the given fault.
    pub fn start(fault: Fault) -> Self {
        let mut open = Vec::new();
        match fault {
            Fault::Refuses => Self::absent("127.0.0.1"),
            Fault::Unresolvable => Self::absent("no-such-host.invalid"),
            Fault::Silent => Self::serving(move |stream| open.push(stream)),
            Fault::Closes => Self::serving(drop),
            Fault::ClosesMidReply => Self::replying(b"%7\r\n$6\r\nserv"),
            Fault::Http => Self::replying(b"HTTP/1.1 400 Bad Request\r\n\r\n"),
            Fault::Garbage => Self::replying(b"\x15\x03\x03\x00\x02\x02\x50"),
        }
    }

    /// Returns the `redis://` URL.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    fn absent(host: &str) -> Self {
        Self {
            url: format!("redis://{host}:{}", free_port()),
            _listener: None,
        }
    }

    fn serving(serve: impl FnMut(TcpStream) + Send + 'static) -> Self {
        let listener = Listener::start(serve);
        Self {
            url: listener.url(),
            _listener: Some(listener),
        }
    }

    fn replying(reply: &'static [u8]) -> Self {
        Self::serving(move |mut stream| {
            if stream.read(&mut [0; 1024]).is_ok() {
                drop(stream.write_all(reply));
            }
        })
    }
}
