//! The peer of the blocking adapter: a minimal lock on the synchronous `redis` crate.

use crate::locker::{Locker, Params, text};
use crate::peers::DELETE;
use redis::{Client, Cmd, Connection, Script, Value};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

thread_local! {
    /// Each thread has its own connection to every node. A process has only one [`Threaded`]
    /// client.
    static CONNECTIONS: RefCell<Vec<Connection>> = const { RefCell::new(Vec::new()) };
}

/// Makes one attempt per acquire, which is enough for the uncontended workloads.
#[derive(Clone)]
pub(crate) struct Threaded {
    nodes: Arc<[Client]>,
    delete: Arc<Script>,
}

impl Threaded {
    /// Writes `command` to all nodes before reading any reply. Fails unless a quorum replies `OK`
    /// or 1.
    fn quorum(&self, command: &Cmd) -> Result<(), String> {
        CONNECTIONS.with_borrow_mut(|connections| {
            if connections.is_empty() {
                *connections = self
                    .nodes
                    .iter()
                    .map(Client::get_connection)
                    .collect::<Result<_, _>>()
                    .map_err(text)?;
            }

            let packed = command.get_packed_command();
            connections
                .iter_mut()
                .try_for_each(|node| node.send_packed_command(&packed))
                .map_err(text)?;

            let replies = connections.iter_mut().map(Connection::recv_response);
            let votes = replies
                .filter(|reply| matches!(reply, Ok(Value::Okay | Value::Int(1))))
                .count();
            if votes > self.nodes.len() / 2 {
                Ok(())
            } else {
                Err("no quorum".to_owned())
            }
        })
    }
}

fn evalsha(script: &Script, (key, token): &(String, String)) -> Cmd {
    let mut command = redis::cmd("EVALSHA");
    command.arg(script.get_hash()).arg(1).arg(key).arg(token);
    command
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Locker for Threaded {
    type Held = (String, String);

    async fn connect(urls: &[String]) -> Result<Self, String> {
        let nodes: Arc<[Client]> = urls
            .iter()
            .map(|url| Client::open(url.as_str()))
            .collect::<Result<_, _>>()
            .map_err(text)?;

        let delete = Arc::new(Script::new(DELETE));
        for node in nodes.iter() {
            let mut connection = node.get_connection().map_err(text)?;
            delete.load(&mut connection).map_err(text)?;
        }

        Ok(Self { nodes, delete })
    }

    async fn acquire(&self, resource: &str, params: Params) -> Result<Self::Held, String> {
        let token = format!("{:032x}", fastrand::u128(..));
        self.quorum(
            redis::cmd("SET")
                .arg(resource)
                .arg(&token)
                .arg("NX")
                .arg("PX")
                .arg(millis(params.ttl)),
        )?;
        Ok((resource.to_owned(), token))
    }

    async fn release(&self, held: Self::Held) -> Result<(), String> {
        self.quorum(&evalsha(&self.delete, &held))
    }
}
