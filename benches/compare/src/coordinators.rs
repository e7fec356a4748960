//! Five-node etcd and ZooKeeper clusters with in-memory storage, from the Debian packages
//! `etcd-server` and `zookeeper`. Their clients need the `coordinators` feature, which needs
//! `protoc`.

use crate::label;
use crate::servers::serve;
use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, id};

pub(crate) struct Cluster {
    nodes: Vec<Child>,
    folder: PathBuf,
    /// The client port of each node.
    pub(crate) ports: Vec<u16>,
}

impl Cluster {
    /// Starts the cluster that `contestant` needs. Returns `None` for Redis clients.
    pub(crate) fn start(contestant: &str) -> io::Result<Option<Self>> {
        let node: fn(&str, usize, &[u16]) -> io::Result<Child> = match contestant {
            label::ETCD => etcd,
            label::ZOOKEEPER => zookeeper,
            _ => return Ok(None),
        };

        let free = (0..15).map(|_| TcpListener::bind("127.0.0.1:0")?.local_addr());
        let ports = free
            .map(|address| Ok(address?.port()))
            .collect::<io::Result<Vec<_>>>()?;

        let mut cluster = Self {
            nodes: Vec::new(),
            folder: format!("/dev/shm/compare-{}", id()).into(),
            ports: ports.iter().take(5).copied().collect(),
        };
        for number in 0..5 {
            let folder = cluster.folder.join(number.to_string());
            std::fs::create_dir_all(&folder)?;
            cluster
                .nodes
                .push(node(&folder.to_string_lossy(), number, &ports)?);
        }
        Ok(Some(cluster))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _best_effort = (node.kill(), node.wait());
        }
        let _best_effort = std::fs::remove_dir_all(&self.folder);
    }
}

/// The first five ports are for clients, and the next five for peers.
fn etcd(folder: &str, number: usize, ports: &[u16]) -> io::Result<Child> {
    let (clients, peers) = ports.split_at(5);
    let client = format!("http://127.0.0.1:{}", clients[number]);
    let peer = format!("http://127.0.0.1:{}", peers[number]);
    let all: Vec<_> = peers
        .iter()
        .take(5)
        .enumerate()
        .map(|(n, port)| format!("n{n}=http://127.0.0.1:{port}"))
        .collect();

    serve(&[
        "etcd",
        &format!("--name=n{number}"),
        &format!("--data-dir={folder}"),
        &format!("--listen-client-urls={client}"),
        &format!("--advertise-client-urls={client}"),
        &format!("--listen-peer-urls={peer}"),
        &format!("--initial-advertise-peer-urls={peer}"),
        &format!("--initial-cluster={}", all.join(",")),
        "--log-level=error",
    ])
}

/// The last five ports are for elections.
fn zookeeper(folder: &str, number: usize, ports: &[u16]) -> io::Result<Child> {
    let mut config = format!(
        "dataDir={folder}\nclientPort={}\ntickTime=2000\ninitLimit=10\nsyncLimit=5\n\
         clientPortAddress=127.0.0.1\nmaxClientCnxns=0\nadmin.enableServer=false\n",
        ports[number]
    );
    for node in 0..5 {
        config += &format!(
            "server.{node}=127.0.0.1:{}:{}\n",
            ports[5 + node],
            ports[10 + node]
        );
    }

    std::fs::write(format!("{folder}/zoo.cfg"), config)?;
    std::fs::write(format!("{folder}/myid"), number.to_string())?;
    let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    serve(&[
        "java",
        "-Xmx512m",
        "-cp",
        "/usr/share/java/zookeeper.jar",
        main,
        &format!("{folder}/zoo.cfg"),
    ])
}

#[cfg(feature = "coordinators")]
pub(crate) mod clients {
    use crate::locker::{Locker, Params, text};
    use std::sync::Arc;
    use std::time::{Duration, Instant};
    use zookeeper_client as zk;

    /// Includes the time for the first leader election.
    const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

    fn hosts(urls: &[String]) -> Vec<String> {
        urls.iter().map(|url| url.replace("redis://", "")).collect()
    }

    /// Uses one session for all locks, as etcd's own client libraries do.
    #[derive(Clone)]
    pub(crate) struct Etcd {
        client: etcd_client::Client,
        session: i64,
    }

    impl Locker for Etcd {
        type Held = Vec<u8>;

        async fn connect(urls: &[String]) -> Result<Self, String> {
            let until = Instant::now() + CONNECT_TIMEOUT;
            loop {
                let session = async {
                    let mut client = etcd_client::Client::connect(hosts(urls), None).await?;
                    let session = client.lease_grant(600, None).await?.id();
                    Ok(Self { client, session })
                };
                match session.await {
                    Err::<_, etcd_client::Error>(error) if Instant::now() >= until => {
                        return Err(text(error));
                    }
                    Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
                    Ok(session) => return Ok(session),
                }
            }
        }

        async fn acquire(&self, resource: &str, _params: Params) -> Result<Self::Held, String> {
            let options = etcd_client::LockOptions::new().with_lease(self.session);
            let held = self.client.clone().lock(resource, Some(options)).await;
            held.map(|held| held.key().to_vec()).map_err(text)
        }

        async fn release(&self, held: Self::Held) -> Result<(), String> {
            self.client
                .clone()
                .unlock(held)
                .await
                .map(|_| ())
                .map_err(text)
        }
    }

    /// Uses Curator's lock recipe: a sequential znode under a parent named after the resource.
    #[derive(Clone)]
    pub(crate) struct ZooKeeper(Arc<zk::Client>);

    impl Locker for ZooKeeper {
        type Held = String;

        async fn connect(urls: &[String]) -> Result<Self, String> {
            let until = Instant::now() + CONNECT_TIMEOUT;
            loop {
                match zk::Client::connect(&hosts(urls).join(",")).await {
                    Err(error) if Instant::now() >= until => return Err(text(error)),
                    Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
                    Ok(client) => return Ok(Self(Arc::new(client))),
                }
            }
        }

        async fn acquire(&self, resource: &str, _params: Params) -> Result<Self::Held, String> {
            let path = format!("/{}", resource.replace(' ', "-"));
            let prefix = zk::LockPrefix::new_curator(&path, "lock-").map_err(text)?;
            let open_acl = || zk::Acls::anyone_all();
            let parents = zk::CreateMode::Persistent.with_acls(open_acl());
            let options = zk::LockOptions::new(open_acl())
                .with_ancestor_options(parents)
                .map_err(text)?;

            let held = self.0.lock(prefix, b"", options).await.map_err(text)?;
            let path = held.lock_path().to_owned();
            // Dropping the guard would delete the znode, but `release` must do that and wait for
            // the reply.
            std::mem::forget(held);
            Ok(path)
        }

        async fn release(&self, held: Self::Held) -> Result<(), String> {
            self.0.delete(&held, None).await.map_err(text)
        }
    }
}
