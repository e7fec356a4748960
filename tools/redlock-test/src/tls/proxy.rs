//! A TLS-terminating proxy that can stall handshakes and truncate replies.

use super::{certificate_authority, issue_certificate};
use crate::listener::Listener;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// How the proxy ends a connection.
#[derive(Clone, Copy, Debug)]
pub enum Disconnect {
    /// Cleanly, with a `close_notify` alert.
    CloseNotify,
    /// Between two TLS records, without an alert.
    BetweenRecords,
    /// In the middle of a TLS record.
    MidRecord,
}

impl Disconnect {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::CloseNotify, Self::BetweenRecords, Self::MidRecord];
}

/// What a client finds behind the proxy's port.
pub enum Upstream {
    /// A peer that never answers the TLS handshake.
    Silent,
    /// A peer that closes the connection during the TLS handshake.
    ClosesInHandshake,
    /// A peer that completes the TLS handshake and then never replies.
    SilentAfterHandshake,
    /// A working node.
    Node(SocketAddr),
}

/// A TLS proxy with a certificate for `localhost`.
pub struct TlsProxy {
    listener: Listener,
    ca: Vec<u8>,
    shared: Arc<Shared>,
}

/// Where and how to end a connection.
#[derive(Clone, Copy)]
struct Cut {
    /// The reply bytes that pass first.
    bytes: usize,
    end: Disconnect,
}

struct Shared {
    upstream: Upstream,
    config: Arc<ServerConfig>,
    /// The setting of [`TlsProxy::cut_after`].
    cut: Mutex<Option<Cut>>,
    accepted: AtomicUsize,
    cuts: AtomicUsize,
    streams: Mutex<Vec<TcpStream>>,
}

impl TlsProxy {
    /// Starts the proxy.
    pub fn start(upstream: Upstream) -> Self {
        let ca = certificate_authority();
        let (cert, key) = issue_certificate(&ca, "localhost");
        let chain = vec![CertificateDer::from(cert)];
        #[allow(
            deprecated,
            reason = "rustls 0.23.48 deprecates the only constructor of its `ring` provider"
        )]
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into())
            .unwrap();

        let shared = Arc::new(Shared {
            upstream,
            config: Arc::new(config),
            cut: Mutex::default(),
            accepted: AtomicUsize::new(0),
            cuts: AtomicUsize::new(0),
            streams: Mutex::default(),
        });
        let serving = Arc::clone(&shared);
        let listener = Listener::start(move |client| {
            serving.accepted.fetch_add(1, Ordering::SeqCst);
            serving.serve(client);
        });

        Self {
            listener,
            ca: ca.der().to_vec(),
            shared,
        }
    }

    /// Returns the `rediss://` URL. Its hostname also resolves to `::1`, where the proxy does not
    /// listen.
    pub fn url(&self) -> String {
        format!("rediss://localhost:{}", self.listener.port())
    }

    /// Returns the CA certificate that clients must trust.
    pub fn ca_der(&self) -> Vec<u8> {
        self.ca.clone()
    }

    /// Returns the number of connections so far.
    pub fn accepted(&self) -> usize {
        self.shared.accepted.load(Ordering::SeqCst)
    }

    /// Returns the number of connections that were closed in the middle of a reply.
    pub fn cuts(&self) -> usize {
        self.shared.cuts.load(Ordering::SeqCst)
    }

    /// Closes each connection after `bytes` reply bytes, counted from its next command that
    /// contains `door`.
    pub fn cut_after(&self, bytes: usize, end: Disconnect) {
        *self.shared.cut.lock().unwrap() = Some(Cut { bytes, end });
    }

    /// Cancels [`cut_after`](Self::cut_after).
    pub fn heal(&self) {
        *self.shared.cut.lock().unwrap() = None;
    }
}

impl Drop for TlsProxy {
    fn drop(&mut self) {
        for stream in self.shared.streams.lock().unwrap().drain(..) {
            let _closed = stream.shutdown(Shutdown::Both);
        }
    }
}

/// One connection.
struct Relay {
    client: TcpStream,
    tls: Mutex<ServerConnection>,
    /// How many more reply bytes to forward, once counting has started.
    left: Mutex<Option<Cut>>,
}

impl Shared {
    fn serve(self: &Arc<Self>, client: TcpStream) {
        self.streams
            .lock()
            .unwrap()
            .push(client.try_clone().unwrap());

        let node = match &self.upstream {
            Upstream::Silent => return,
            Upstream::ClosesInHandshake => {
                let _hello = (&client).read(&mut [0; 1024]);
                let _closed = client.shutdown(Shutdown::Both);
                return;
            }
            Upstream::SilentAfterHandshake => None,
            Upstream::Node(addr) => Some(TcpStream::connect(addr).unwrap()),
        };

        client.set_nodelay(true).unwrap();
        let tls = Mutex::new(ServerConnection::new(Arc::clone(&self.config)).unwrap());
        let relay = Arc::new(Relay {
            client,
            tls,
            left: Mutex::default(),
        });

        if let Some(node) = &node {
            let shared = Arc::clone(self);
            let relay = Arc::clone(&relay);
            let node = node.try_clone().unwrap();
            thread::spawn(move || shared.forward_replies(&relay, node));
        }

        let shared = Arc::clone(self);
        thread::spawn(move || shared.forward_requests(&relay, node));
    }

    fn forward_replies(&self, relay: &Relay, mut node: TcpStream) {
        let mut buffer = [0; 16 * 1024];
        while let Ok(length @ 1..) = node.read(&mut buffer) {
            let reply = &buffer[..length];
            let is_cutting = self.cut.lock().unwrap().is_some();
            let cut = relay.count_reply(length);

            if is_cutting && cut.is_some() {
                // Count the cut before the client can observe it.
                self.cuts.fetch_add(1, Ordering::SeqCst);
                relay.forward_reply(reply, cut);
                break;
            }
            relay.forward_reply(reply, None);
        }

        let _closed = relay.client.shutdown(Shutdown::Both);
        let _closed = node.shutdown(Shutdown::Both);
    }

    fn forward_requests(&self, relay: &Relay, node: Option<TcpStream>) {
        while let Some(request) = relay.read_request() {
            if request.windows(4).any(|bytes| bytes == b"door") {
                let mut left = relay.left.lock().unwrap();
                *left = left.or(*self.cut.lock().unwrap());
            }
            if let Some(mut node) = node.as_ref() {
                let _closed = node.write_all(&request);
            }
        }

        let _closed = relay.client.shutdown(Shutdown::Both);
        if let Some(node) = node {
            let _closed = node.shutdown(Shutdown::Both);
        }
    }
}

impl Relay {
    /// Returns the next decrypted bytes from the client, or `None` if the connection has ended.
    fn read_request(&self) -> Option<Vec<u8>> {
        let mut buffer = [0; 16 * 1024];
        let Ok(length @ 1..) = (&self.client).read(&mut buffer) else {
            return None;
        };

        let mut request = Vec::new();
        let mut tls = self.tls.lock().unwrap();
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            tls.read_tls(&mut rest).ok()?;
            let processed = tls.process_new_packets();
            // This fails with `WouldBlock` once it has read all available plaintext.
            let _read = tls.reader().read_to_end(&mut request);
            processed.ok()?;
        }

        self.send(&mut tls);
        Some(request)
    }

    /// Returns where and how to cut a reply of `length` bytes, or `None` to forward all of it.
    fn count_reply(&self, length: usize) -> Option<Cut> {
        let mut left = self.left.lock().unwrap();
        let cut = left.as_mut()?;
        if cut.bytes < length {
            return Some(*cut);
        }

        cut.bytes -= length;
        None
    }

    /// Forwards a reply up to the cut. Write errors are ignored: `read_request` detects a closed
    /// connection.
    fn forward_reply(&self, reply: &[u8], cut: Option<Cut>) {
        let mut tls = self.tls.lock().unwrap();
        let (allowed, rest) = reply.split_at(cut.map_or(reply.len(), |cut| cut.bytes));
        tls.writer().write_all(allowed).unwrap();
        self.send(&mut tls);

        match cut.map(|cut| cut.end) {
            None | Some(Disconnect::BetweenRecords) => {}
            Some(Disconnect::CloseNotify) => {
                tls.send_close_notify();
                self.send(&mut tls);
            }
            Some(Disconnect::MidRecord) => {
                tls.writer().write_all(rest).unwrap();
                let mut record = Vec::new();
                tls.write_tls(&mut record).unwrap();
                let _closed = (&self.client).write_all(&record[..record.len() - 1]);
            }
        }
    }

    fn send(&self, tls: &mut ServerConnection) {
        while tls.wants_write() && tls.write_tls(&mut &self.client).is_ok() {}
    }
}
