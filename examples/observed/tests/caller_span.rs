//! Checks that a caller's span gets no event of another lock, although that caller reads its replies.
#![cfg(test)]

use redlock_async_std::Redlock;
use redlock_sim::{Dialect, Server, TcpNode};
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use tracing::{Instrument as _, info_span};
use tracing_subscriber::filter::LevelFilter;

const RENEWALS: usize = 3;

static LOG: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Keeps the lines about the lock `other`. The subscriber writes each line in one call.
struct Lines;

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);
        if line.contains("other") {
            LOG.lock().unwrap().push(line.into_owned());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_renewals_of_another_lock_stay_outside_a_busy_callers_span() {
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::DEBUG)
        .with_writer(|| Lines)
        .init();
    let node = TcpNode::start(Server::new(Dialect::Redis7, 1)).unwrap();
    let url = format!("redis://{}", node.addr());
    let redlock = Redlock::connect([url]).await.unwrap();
    let other = redlock.acquire("other").ttl(Duration::from_secs(2));
    let other = other.await.unwrap();

    let request = async {
        while LOG.lock().unwrap().len() <= RENEWALS && other.is_held() {
            let guard = redlock.acquire("own").await.unwrap();
            guard.release().await.unwrap();
        }
    };
    let request = request.instrument(info_span!("request"));
    tokio::time::timeout(Duration::from_secs(60), request)
        .await
        .unwrap();

    let lines = LOG.lock().unwrap();
    assert!(lines.len() > RENEWALS, "{lines:#?}");
    assert!(!lines.concat().contains("request:"), "{lines:#?}");
}
