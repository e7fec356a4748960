//! Replies that servers send, and the kinds of server that send them.

pub(crate) const OK: &[u8] = b"+OK\r\n";
/// The RESP3 null.
pub(crate) const NIL: &[u8] = b"_\r\n";
pub(crate) const BUSY: &[u8] = b"-BUSY Redis is busy running a script.\r\n";
/// The RESP2 null.
pub(crate) const NIL_RESP2: &[u8] = b"$-1\r\n";
pub(crate) const ONE: &[u8] = b":1\r\n";
pub(crate) const ZERO: &[u8] = b":0\r\n";
/// The success of a script on two keys, and of the check of its second key (R36).
pub(crate) const PAIR_GRANTED: &[u8] = b":1\r\n:1\r\n";
pub(crate) const PAIR_REFUSED: &[u8] = b":0\r\n:0\r\n";
/// First in the queue with ticket 3, behind a subscribed holder that has 5 s left.
pub(crate) const QUEUED: &[u8] = b"*6\r\n:0\r\n:3\r\n:0\r\n:1\r\n$3\r\nann\r\n:5000\r\n";
pub(crate) const OOM: &[u8] = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";

/// How a node identifies itself in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// Replies to `HELLO` with this server name and version.
    Hello(&'static str, &'static str),
    /// Rejects `HELLO`, so the client uses RESP2.
    NoHello,
    /// Is a member of a cluster with this many primaries.
    ClusterMember(u32),
}

pub(crate) const REDIS_7: ServerKind = ServerKind::Hello("redis", "7.0.15");
pub(crate) const REDIS_8_4: ServerKind = ServerKind::Hello("redis", "8.4.0");
pub(crate) const VALKEY_8_1: ServerKind = ServerKind::Hello("valkey", "8.1.1");
pub(crate) const VALKEY_9: ServerKind = ServerKind::Hello("valkey", "9.1.2");

pub(crate) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// Returns the reply to a fenced set.
pub(crate) fn counters(counters: &[u64]) -> Vec<u8> {
    let texts: String = counters
        .iter()
        .map(|counter| bulk(&counter.to_string()))
        .collect();
    format!("*{}\r\n{texts}", counters.len()).into_bytes()
}

/// Returns the reply to `TIME`.
pub(crate) fn time(millis: u64) -> Vec<u8> {
    let secs = bulk(&(millis / 1_000).to_string());
    let micros = bulk(&(millis % 1_000 * 1_000).to_string());
    format!("*2\r\n{secs}{micros}").into_bytes()
}

/// Returns the reply to `HELLO 3`.
pub(crate) fn hello(server: &str, version: &str) -> Vec<u8> {
    hello_in("standalone", server, version)
}

pub(crate) fn hello_in(mode: &str, server: &str, version: &str) -> Vec<u8> {
    let mode = bulk(mode);
    let server = bulk(server);
    let version = bulk(version);
    format!(
        "%5\r\n$6\r\nserver\r\n{server}$7\r\nversion\r\n{version}\
         $5\r\nproto\r\n:3\r\n$4\r\nmode\r\n{mode}$4\r\nrole\r\n$6\r\nmaster\r\n"
    )
    .into_bytes()
}

/// Returns the reply to `INFO`, valid in RESP2 and RESP3.
pub(crate) fn info(run_id: u32) -> Vec<u8> {
    bulk(&format!(
        "# Server\r\nrun_id:{run_id:040x}\r\nuptime_in_seconds:90\r\n\
         # Replication\r\nrole:master\r\n"
    ))
    .into_bytes()
}
