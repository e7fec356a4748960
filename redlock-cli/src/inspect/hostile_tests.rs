//! Whatever bytes a node sends, a session ends in time, does not panic and reveals no secret.

use std::time::Duration;

use proptest::prelude::*;
use redlock_core::{Address, DisconnectReason, Instant};

use super::assess::{Expectations, assess};
use super::locks::{list, read};
use super::probe::{NodeReport, probe};
use super::route::with_session;
use super::session::Transport;

const TIMEOUT: Duration = Duration::from_secs(1);

const FRAMES: [&str; 22] = [
    "+OK\r\n",
    "+PONG\r\n",
    ":0\r\n",
    ":1\r\n",
    ":-1\r\n",
    ":9223372036854775807\r\n",
    "$-1\r\n",
    "_\r\n",
    "%0\r\n",
    "%2\r\n+role\r\n+replica\r\n+version\r\n+9.9.9.9\r\n",
    "*2\r\n$10\r\n1800000000\r\n$6\r\n999999\r\n",
    "*2\r\n$19\r\n9223372036854775807\r\n$1\r\n9\r\n",
    "*2\r\n$9\r\nmaxmemory\r\n$1\r\n1\r\n",
    "$0\r\n\r\n",
    "$40\r\n3031323334353637383961626364656600000001\r\n",
    "$31\r\nrun_id:x\r\nuptime_in_seconds:-9\r\n\r\n",
    "-ERR sesame\r\n",
    "-NOPERM this user has no permissions to run the 'set' command\r\n",
    "-LOADING x\r\n",
    "-NOAUTH x\r\n",
    ">2\r\n+invalidate\r\n*0\r\n",
    "oops\r\n",
];

#[derive(Clone, Debug)]
pub(super) enum Action {
    Frames(Vec<usize>),
    Bytes(Vec<u8>),
    Wait(u64),
    Close,
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let one = prop_oneof![
        12 => prop::collection::vec(0..FRAMES.len(), 1..8).prop_map(Action::Frames),
        1 => prop::collection::vec(any::<u8>(), 1..20).prop_map(Action::Bytes),
        2 => (0..3_000_u64).prop_map(Action::Wait),
        1 => Just(Action::Close),
    ];
    prop::collection::vec(one, 0..60)
}

/// A node that performs these actions regardless of the commands, and then stays silent.
pub(super) struct Script {
    pub(super) actions: std::vec::IntoIter<Action>,
    pub(super) now: Instant,
}

impl Transport for Script {
    fn now(&self) -> Instant {
        self.now
    }

    fn connect(&mut self, _: &Address) -> Result<(), DisconnectReason> {
        Ok(())
    }

    fn switch(&mut self) {}

    fn send(&mut self, _: &[u8]) -> Result<(), DisconnectReason> {
        Ok(())
    }

    fn receive(&mut self, until: Instant) -> Result<Vec<u8>, DisconnectReason> {
        match self.actions.next() {
            Some(Action::Frames(frames)) => {
                let result: Vec<&str> = frames.into_iter().map(|index| FRAMES[index]).collect();
                return Ok(result.concat().into());
            }
            Some(Action::Bytes(bytes)) => return Ok(bytes),
            Some(Action::Wait(millis)) => {
                self.now = until.min(self.now.saturating_add(Duration::from_millis(millis)));
            }
            Some(Action::Close) => return Err(DisconnectReason::Closed),
            None => self.now = until,
        }
        Ok(Vec::new())
    }
}

/// Runs the query of `check` (0), `status` (1) or `list`, and formats everything that it returns.
fn run_query(query: u8, transport: &mut Script) -> String {
    let address = Address::parse("redis://ann:sesame@10.0.0.1/3").unwrap();
    let key = "job".into();

    match query {
        0 => {
            let sampling = Duration::from_millis(100);
            let report = with_session(&address, TIMEOUT, transport, |node| {
                probe(node, &key, sampling)
            });
            let report = report.unwrap_or_else(|fault| NodeReport::unreachable(address, fault));

            let expected = Expectations {
                node_timeout: TIMEOUT,
                ttl: Some(TIMEOUT),
                ..Expectations::default()
            };
            let assessment = assess(std::slice::from_ref(&report), &expected);
            format!("{report:?} {assessment:?}")
        }
        1 => {
            let lock = with_session(&address, TIMEOUT, transport, |node| read(node, &key));
            format!("{lock:?}")
        }
        _ => {
            let locks = with_session(&address, TIMEOUT, transport, |node| list(node, &key));
            format!("{locks:?}")
        }
    }
}

proptest! {
    #[test]
    fn r21_arbitrary_replies_cannot_stall_or_crash_a_session(
        query in 0_u8..3,
        actions in actions(),
    ) {
        let begun = Instant::from_secs(1);
        let mut transport = Script { actions: actions.into_iter(), now: begun };

        let shown = run_query(query, &mut transport);

        // No query waits for more pipelines than this.
        let took = transport.now.saturating_duration_since(begun);
        prop_assert!(took <= TIMEOUT * 20, "{:?}", transport.now);
        prop_assert!(!shown.contains("sesame"));
        prop_assert!(!shown.contains("3031323334353637383961626364656600000001"));
    }
}
