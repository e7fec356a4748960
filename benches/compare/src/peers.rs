//! Other clients: `rslock`, and a minimal lock on the `redis` crate.

use crate::locker::{Locker, Params};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use redis::aio::MultiplexedConnection;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Clone)]
pub(crate) struct Rslock(rslock::LockManager);

impl Locker for Rslock {
    type Held = rslock::Lock;

    async fn connect(urls: &[String]) -> Result<Self, String> {
        Ok(Self(rslock::LockManager::new(
            urls.iter().map(String::as_str).collect(),
        )))
    }

    async fn acquire(&self, resource: &str, params: Params) -> Result<Self::Held, String> {
        let until = Instant::now() + params.wait;
        loop {
            match self.0.lock(resource.as_bytes(), params.ttl).await {
                Ok(lock) => return Ok(lock),
                Err(error) if Instant::now() >= until => return Err(error.to_string()),
                Err(_) => {}
            }
        }
    }

    async fn release(&self, held: Self::Held) -> Result<(), String> {
        self.0.unlock(&held).await;
        Ok(())
    }

    async fn drop_guard(&self, held: Self::Held) {
        self.0.unlock(&held).await;
    }
}

pub(crate) const DELETE: &str =
    "if redis.call('GET',KEYS[1])==ARGV[1] then return redis.call('DEL',KEYS[1]) end return 0";

/// A minimal lock with one multiplexed connection per node.
#[derive(Clone)]
pub(crate) struct Minimal {
    nodes: Vec<MultiplexedConnection>,
    delete: Arc<redis::Script>,
}

impl Minimal {
    /// Sends a command to all nodes at once. Returns `true` as soon as a quorum accepts it, and
    /// `false` as soon as none is possible. The other nodes still run the command.
    async fn quorum<F: Future<Output = bool> + Send>(
        &self,
        send: impl Fn(MultiplexedConnection) -> F + Send,
    ) -> bool {
        let mut pending: FuturesUnordered<_> =
            self.nodes.iter().map(|node| send(node.clone())).collect();
        let mut yes = 0;
        let mut no = 0;
        let quorum = self.nodes.len() / 2 + 1;

        while let Some(accepted) = pending.next().await {
            if accepted {
                yes += 1;
            } else {
                no += 1;
            }
            if yes == quorum || no == quorum {
                break;
            }
        }
        yes == quorum
    }
}

impl Locker for Minimal {
    type Held = (String, String);

    async fn connect(urls: &[String]) -> Result<Self, String> {
        let mut nodes = Vec::new();
        for url in urls {
            let client = redis::Client::open(url.as_str()).map_err(|error| error.to_string())?;
            nodes.push(
                client
                    .get_multiplexed_async_connection()
                    .await
                    .map_err(|error| error.to_string())?,
            );
        }
        Ok(Self {
            nodes,
            delete: Arc::new(redis::Script::new(DELETE)),
        })
    }

    async fn acquire(&self, resource: &str, params: Params) -> Result<Self::Held, String> {
        let until = Instant::now() + params.wait;
        loop {
            let token = format!("{:032x}", fastrand::u128(..));
            let mut set = redis::cmd("SET");
            let millis = u64::try_from(params.ttl.as_millis()).unwrap_or(u64::MAX);
            set.arg(resource)
                .arg(&token)
                .arg("NX")
                .arg("PX")
                .arg(millis);

            let set = &set;
            let granted = self
                .quorum(move |mut node: MultiplexedConnection| async move {
                    set.query_async::<Option<String>>(&mut node)
                        .await
                        .is_ok_and(|reply| reply.is_some())
                })
                .await;

            let held = (resource.to_owned(), token);
            if granted {
                return Ok(held);
            }

            self.release(held).await.unwrap_or_default();
            if Instant::now() >= until {
                return Err("not granted".to_owned());
            }
            tokio::time::sleep(Duration::from_millis(fastrand::u64(50..250))).await;
        }
    }

    async fn release(&self, held: Self::Held) -> Result<(), String> {
        let held = &held;
        let delete = &self.delete;
        let released = self
            .quorum(move |mut node: MultiplexedConnection| async move {
                let mut delete = delete.key(&held.0);
                delete
                    .arg(&held.1)
                    .invoke_async::<i64>(&mut node)
                    .await
                    .is_ok_and(|reply| reply == 1)
            })
            .await;
        if released {
            Ok(())
        } else {
            Err("not released".to_owned())
        }
    }
}
