//! TLS over a non-blocking byte stream.

use crate::error::{describe, describe_before_certificate};
use rustls::ClientConnection;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};

/// Size of the read buffer.
const CHUNK: usize = 4096;

/// The state of one TLS connection.
///
/// A session owns no socket. Each method takes the stream and propagates its
/// [`ErrorKind::WouldBlock`]. Unwritten data is buffered and sent by the next call, so call
/// [`flush`](Self::flush) when the socket becomes writable.
///
/// Socket write errors are not reported, because an unread alert from the server may explain the
/// failure better. A broken socket becomes readable, and the next read reports the alert or the end
/// of the stream.
pub struct Session {
    connection: ClientConnection,
    /// Received bytes. `start..end` has not been passed to rustls yet.
    chunk: Box<[u8; CHUNK]>,
    start: usize,
    end: usize,
    /// Whether a socket write has failed.
    is_broken: bool,
}

impl Session {
    pub(crate) fn new(connection: ClientConnection) -> Self {
        Self {
            connection,
            chunk: Box::new([0; CHUNK]),
            start: 0,
            end: 0,
            is_broken: false,
        }
    }

    /// Advances the handshake and returns `Ok` when it is complete.
    ///
    /// With TLS 1.3, a rejected client certificate may not be reported until the first read.
    ///
    /// # Errors
    ///
    /// Returns `WouldBlock` if more I/O is needed. Fails if verification fails, the server rejects
    /// the handshake or the connection breaks.
    pub fn handshake(&mut self, io: &mut (impl Read + Write)) -> io::Result<()> {
        loop {
            let is_sent = self.flush(io);
            if !self.connection.is_handshaking() {
                return if is_sent {
                    Ok(())
                } else {
                    Err(ErrorKind::WouldBlock.into())
                };
            }

            if !self.receive(io)? {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Reads decrypted data. Returns 0 at end of stream.
    ///
    /// # Errors
    ///
    /// Returns `WouldBlock` if no data is available, `InvalidData` for a TLS alert or protocol
    /// violation, or the socket's error.
    pub fn read(&mut self, io: &mut (impl Read + Write), buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.flush(io);
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Servers often close without `close_notify`. The engine detects truncated replies.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                other => return other,
            }

            if !self.receive(io)? {
                return Ok(0);
            }
        }
    }

    /// Encrypts data and returns the number of bytes accepted. A broken connection discards them.
    ///
    /// # Errors
    ///
    /// Returns `WouldBlock` if nothing can be accepted yet.
    pub fn write(&mut self, io: &mut (impl Read + Write), bytes: &[u8]) -> io::Result<usize> {
        if !self.flush(io) {
            return Err(ErrorKind::WouldBlock.into());
        }
        // The next read reports the failure, with the server's alert if there is one.
        if self.is_broken {
            return Ok(bytes.len());
        }

        let taken = self.connection.writer().write(bytes)?;
        // Accepted bytes that cannot be sent now stay buffered.
        self.flush(io);
        Ok(taken)
    }

    /// Sends `close_notify` if that is possible without blocking.
    pub fn close(&mut self, io: &mut (impl Read + Write)) {
        self.connection.send_close_notify();
        self.flush(io);
    }

    /// Sends buffered data. Returns `false` if the socket would block.
    pub fn flush(&mut self, io: &mut impl Write) -> bool {
        while !self.is_broken && self.connection.wants_write() {
            match self.connection.write_tls(io) {
                Ok(1..) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Ok(0) | Err(_) => self.is_broken = true,
            }
        }
        true
    }

    /// Reads and processes TLS records. Returns `false` at end of stream.
    fn receive(&mut self, io: &mut (impl Read + Write)) -> io::Result<bool> {
        if self.start == self.end {
            let length = loop {
                match io.read(&mut self.chunk[..]) {
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    other => break other?,
                }
            };
            if length == 0 {
                return Ok(false);
            }
            self.start = 0;
            self.end = length;
        }

        // rustls may accept only part of the chunk. The next call passes the rest.
        let mut rest = self.chunk.get(self.start..self.end).unwrap_or_default();
        self.start += self.connection.read_tls(&mut rest)?;

        if let Err(error) = self.connection.process_new_packets() {
            // Send the alert that explains the failure.
            self.flush(io);

            let text = if self.connection.peer_certificates().is_some() {
                describe(&error)
            } else {
                describe_before_certificate(&error)
            };
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
        Ok(true)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
