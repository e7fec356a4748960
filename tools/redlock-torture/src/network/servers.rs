//! Independent servers or a Sentinel group, each server on a host of its own.

use super::hosts::{Host, Router, enter};
use redlock_test::{FAST_REPLICATION, Program, Reply, ServerProcess, within};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use std::{env, fs, io};

const SERVICE: &str = "locks";
/// How long a group may take to form.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Servers {
    /// The servers that store a vote each. The controller reaches them through Unix sockets, which
    /// have no faults.
    pub(super) voters: Vec<ServerProcess>,
    _others: Vec<ServerProcess>,
    pub(super) hosts: Vec<Host>,
    pub(super) urls: Vec<String>,
}

impl Servers {
    pub(super) fn independent(
        router: &mut Router,
        programs: &[Program],
        count: u8,
        folder: &Path,
    ) -> io::Result<Self> {
        let hosts: Vec<Host> = (0..count)
            .map(|_| router.add_host())
            .collect::<Result<_, _>>()?;
        let servers = hosts.iter().zip(programs.iter().cycle());
        let voters = servers.map(|(host, program)| start(host, program, "6379", &[], folder));
        let urls = hosts
            .iter()
            .map(|host| format!("redis://{}", host.ip))
            .collect();

        Ok(Self {
            voters: voters.collect::<Result<_, _>>()?,
            _others: Vec::new(),
            hosts,
            urls,
        })
    }

    /// Starts a primary and its replicas, with a Sentinel beside each. The clients wait for
    /// `required` replicas.
    pub(super) fn group(
        router: &mut Router,
        program: &Program,
        replicas: u8,
        required: u8,
        folder: &Path,
    ) -> io::Result<Self> {
        let mut hosts = vec![router.add_host()?];
        let ips = |hosts: &[Host]| {
            hosts
                .iter()
                .map(|host| host.ip.as_str())
                .collect::<Vec<_>>()
                .join(",")
        };
        let primary_ip = ips(&hosts);
        let mut others = Vec::new();
        let voters = hosts
            .iter()
            .map(|host| start(host, program, "6379", &FAST_REPLICATION, folder));
        let voters: Vec<_> = voters.collect::<Result<_, _>>()?;

        for _ in 0..replicas {
            let host = router.add_host()?;
            others.push(start(
                &host,
                program,
                "6379",
                &["--replicaof", &primary_ip, "6379"],
                folder,
            )?);
            hosts.push(host);
        }

        for host in &hosts {
            let sentinel = start(host, program, "26379", &["--sentinel"], folder)?;
            ask(
                &sentinel,
                &["SENTINEL", "MONITOR", SERVICE, &primary_ip, "6379", "2"],
            )?;
            others.push(sentinel);
        }

        let has_replicas = |primary: &ServerProcess| {
            let Ok(Reply::Bulk(Some(info))) = ask(primary, &["INFO", "replication"]) else {
                return false;
            };
            let info = String::from_utf8_lossy(&info);
            info.matches("state=online").count() == usize::from(replicas)
        };
        if !within(TIMEOUT, || voters.iter().all(has_replicas)) {
            return Err(io::Error::other("the replicas did not connect"));
        }

        let urls = vec![format!(
            "redis+sentinel://{}/{SERVICE}?replicas={required}",
            ips(&hosts)
        )];
        Ok(Self {
            voters,
            _others: others,
            hosts,
            urls,
        })
    }
}

fn start(
    host: &Host,
    program: &Program,
    port: &str,
    args: &[&str],
    folder: &Path,
) -> io::Result<ServerProcess> {
    let folder = folder.join(format!("{}-{port}", host.ip));
    fs::create_dir(&folder)?;

    // The `serve` subcommand makes the server exit when this process does.
    let mut command = enter(host.namespace.pid(), env::current_exe()?);
    command.arg("serve").arg(&program.path);
    let listen = ["--port", port, "--bind", &host.ip, "--protected-mode", "no"];
    ServerProcess::start(command, &folder, &[&listen, args].concat())
}

pub(super) fn ask(server: &ServerProcess, command: &[&str]) -> io::Result<Reply> {
    let mut stream = UnixStream::connect(server.socket())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    redlock_test::ask(&mut stream, command)
}
