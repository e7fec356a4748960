//! A relay that tells a normal close from a reset.

use crate::{Listener, ms};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

const END_TIMEOUT: Duration = ms(20_000);

/// How a client has ended its connection.
#[derive(Debug, PartialEq, Eq)]
pub enum End {
    /// With a FIN.
    Closed,
    /// With an RST.
    Reset,
}

/// Forwards one connection to a server, and reports how the client ends it.
pub struct Relay {
    listener: Listener,
    query: String,
    /// Zero while it forwards. Afterwards, it also counts the discarded bytes.
    silence: Arc<AtomicUsize>,
    end: mpsc::Receiver<End>,
}

impl Relay {
    /// Starts a relay to the loopback port in `url`.
    pub fn to(url: &str) -> Self {
        let (address, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        let port = address.rsplit(':').next().unwrap().parse().unwrap();
        let target = SocketAddr::from(([127, 0, 0, 1], port));
        let silence = Arc::default();
        let (sender, end) = mpsc::channel();

        let mut first = Some((sender, Arc::clone(&silence)));
        let listener = Listener::start(move |client| {
            if let Some((sender, silence)) = first.take() {
                let _test_has_ended = sender.send(forward_requests(client, target, &silence));
            }
        });
        Self {
            listener,
            query: query.to_owned(),
            silence,
            end,
        }
    }

    /// Returns the relay's `redis://` URL, with the parameters of the server's.
    pub fn url(&self) -> String {
        self.listener.url() + &self.query
    }

    /// Returns the port on which the relay listens.
    pub fn port(&self) -> u16 {
        self.listener.port()
    }

    /// Discards all further requests.
    pub fn go_silent(&self) {
        self.silence.store(1, Ordering::SeqCst);
    }

    /// Returns whether a request has arrived since [`go_silent`](Self::go_silent).
    pub fn has_discarded(&self) -> bool {
        self.silence.load(Ordering::SeqCst) > 1
    }

    /// Waits until the client ends the connection. Panics after 20 s.
    pub fn end(&self) -> End {
        self.end.recv_timeout(END_TIMEOUT).unwrap()
    }
}

fn forward_requests(mut client: TcpStream, target: SocketAddr, silence: &AtomicUsize) -> End {
    let mut server = forward_replies(target, &client);
    let mut buffer = [0; 4096];
    loop {
        match client.read(&mut buffer) {
            Ok(0) => return End::Closed,
            Ok(length) if silence.load(Ordering::SeqCst) > 0 => {
                silence.fetch_add(length, Ordering::SeqCst);
            }
            Ok(length) => server.write_all(&buffer[..length]).unwrap(),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return End::Reset,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Connects to `target`, and copies its replies to `client` on a background thread. Returns the
/// connection, to which the caller writes the requests.
///
/// The thread keeps both sockets open until that connection is shut down. Dropping it is not enough.
pub fn forward_replies(target: SocketAddr, client: &TcpStream) -> TcpStream {
    let server = TcpStream::connect(target).unwrap();
    let mut replies = server.try_clone().unwrap();
    let mut client = client.try_clone().unwrap();
    thread::spawn(move || io::copy(&mut replies, &mut client));
    server
}
