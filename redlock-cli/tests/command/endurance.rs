//! One `redlock run`, with the settings that `redlock check` recommends, outlives repeated routine
//! maintenance.
//!
//! The servers keep their default timing, so these tests take several minutes. They mostly wait.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use redlock_blocking::config::Drift;
use redlock_test::{Program, RealCluster, RealServer, Reply, installed, programs};

use crate::support::{Outcome, Running, outcome, redlock};

const ROUNDS: u32 = 12;
const REPLICAS: usize = 2;
const DEFAULT_TTL: Duration = Duration::from_secs(10);
/// Covers a failover during which the Sentinels enter TILT mode.
const TIMEOUT: Duration = Duration::from_secs(120);

fn program() -> &'static Path {
    programs().last().unwrap()
}

/// Returns the last server whose replicas cannot hang after `CLUSTER FAILOVER`, if there is one.
/// `docs/compatibility.md` describes that fault.
fn cluster_program() -> PathBuf {
    let can_hang = |program: &Program| {
        let first_fixed_patch = match program.version {
            (7, 2) => 17,
            (8, 0) => 14,
            (8, 1) => 13,
            (9, 0) => 9,
            (9, 1) => 5,
            (9, 2) => 1,
            _ => 0,
        };
        program.product == "Valkey" && program.patch < first_fixed_patch
    };

    let unaffected = installed().into_iter().rfind(|it| !can_hang(it));
    unaffected.map_or_else(|| program().into(), |it| it.path)
}

/// Polls slowly, which leaves the CPU to the servers.
#[track_caller]
fn converge(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(100));
    }
}

fn run_on(url: &str, line: &str) -> Outcome {
    let mut command = redlock(line);
    command.env("REDLOCK_NODES", url);
    outcome(command)
}

/// Returns the number that follows `words` in `text`.
fn number_after(text: &str, words: &str) -> Option<u64> {
    text.split(words).skip(1).find_map(|rest| {
        rest.split(|it: char| !it.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    })
}

/// Returns the index of the only primary, once all the other servers are its synchronised replicas.
fn settled_primary(servers: &[&RealServer]) -> Option<usize> {
    let is_followed = |server: &&RealServer| {
        let info = server.text(&["INFO", "replication"]);
        info.matches("state=online").count() == servers.len() - 1
    };
    servers.iter().position(is_followed)
}

/// Counts the replicas that a Sentinel has seen connected to their primary.
fn linked_replicas(sentinel: &RealServer) -> usize {
    let Reply::Array(replicas) = sentinel.ask(&["SENTINEL", "REPLICAS", "locks"]) else {
        return 0;
    };

    let linked = ["master-link-status", "ok"].map(|word| Reply::Bulk(Some(word.into())));
    let is_linked = |replica: &&Reply| {
        let Reply::Array(fields) = replica else {
            return false;
        };
        fields.chunks(2).any(|field| field == linked)
    };
    replicas.iter().filter(is_linked).count()
}

/// A job that holds the lock `job` until it is finished.
struct Job {
    running: Running,
    /// Its stderr so far.
    log: Vec<String>,
    url: String,
    ttl: Duration,
}

impl Job {
    /// Starts the job with the URL parameter and the TTL that the check recommends, if any.
    fn start(url: &str) -> Self {
        let advice = run_on(url, "check").stdout;
        let replicas =
            number_after(&advice, "?replicas=").map(|count| format!("?replicas={count}"));
        let url = format!("{url}{}", replicas.unwrap_or_default());
        let ttl = number_after(&advice, "--ttl ");
        let option = ttl
            .map(|seconds| format!("--ttl {seconds}s"))
            .unwrap_or_default();

        let mut command = redlock(&format!("run --verbose {option} job -- sh -c"));
        command
            .arg("echo started; read line")
            .env("REDLOCK_NODES", &url)
            .stdin(Stdio::piped());
        let running = Running::start(command);
        assert_eq!(running.line(), "started");

        Self {
            running,
            log: Vec::new(),
            url,
            ttl: ttl.map_or(DEFAULT_TTL, Duration::from_secs),
        }
    }

    /// Skips stderr up to `words`, and returns the rest of that line.
    fn read_to(&mut self, words: &str) -> String {
        loop {
            let line = self.running.stderr_line();
            assert!(
                !line.is_empty(),
                "the job has ended:\n{}",
                self.log.join("\n")
            );
            self.log.push(line.clone());
            if let Some((_, rest)) = line.split_once(words) {
                return rest.to_owned();
            }
        }
    }

    /// Checks that the first renewal after these `servers` were replaced gives the full TTL, and
    /// still excludes others.
    ///
    /// The key's TTL alone proves too little, because a renewal without acknowledgements also sets
    /// it.
    fn await_full_lease(&mut self, round: u32, servers: &[&RealServer]) {
        for _ in servers {
            self.read_to("restarted or failed over");
        }
        let validity = humantime::parse_duration(&self.read_to("it is valid for ")).unwrap();
        // The log omits fractions of a second, and the renewal itself takes some time.
        let least = Drift::DEFAULT.validity(self.ttl) * 10 / 11;
        assert!(validity >= least, "round {round}:\n{}", self.log.join("\n"));

        let full = i64::try_from((self.ttl * 9 / 10).as_millis()).unwrap();
        converge("every server has the key", || {
            servers
                .iter()
                .all(|it| it.integer(&["PTTL", "job"]) >= full)
        });

        // With its guard, the rival would send no attempt, which proves nothing about the key.
        let rival = run_on(&self.url, "run --restart-guard 0 --wait 0 job -- true");
        assert_eq!(rival.code, Some(75), "round {round}: {rival:?}");
    }

    /// Starts each round later in the renewal interval, so that the last one meets the shortest
    /// lease.
    fn await_phase(&self, round: u32) {
        thread::sleep(self.ttl / 3 * round / ROUNDS);
    }

    fn finish(mut self) {
        self.running.type_in("done\n");
        let result = self.running.finish();
        assert_eq!(result.code, Some(0), "{}", result.stderr);
    }
}

/// Runs the planned failovers of one primary. `fail_over` starts one, given a replica, and returns
/// whether it could. `finish` does the steps that follow, given the job's URL and that replica.
fn outlive_failovers(
    url: &str,
    servers: &[&RealServer],
    fail_over: impl Fn(&RealServer) -> bool,
    finish: impl Fn(&str, &RealServer),
) {
    let mut job = Job::start(url);
    assert!(
        job.url.ends_with(&format!("?replicas={REPLICAS}")) && job.ttl > DEFAULT_TTL,
        "{}",
        job.url
    );

    let mut primary = settled_primary(servers).unwrap();
    for round in 0..ROUNDS {
        job.await_phase(round);
        let replica = servers[(primary + 1) % servers.len()];
        converge("the failover starts", || fail_over(replica));
        finish(&job.url, replica);

        let old = primary;
        converge("all servers follow a new primary", || {
            primary = settled_primary(servers).unwrap_or(old);
            primary != old
        });
        job.await_full_lease(round, &[servers[primary]]);
    }

    job.finish();
}

#[test]
#[ignore = "takes several minutes; `.ci/run endurance` runs it"]
fn a_job_outlives_twelve_planned_sentinel_failovers() {
    let servers = [(); REPLICAS + 1].map(|()| RealServer::start(program(), &[]));
    let servers = servers.each_ref();
    let port = servers[0].addr().port().to_string();
    for replica in &servers[1..] {
        replica.ok(&["REPLICAOF", "127.0.0.1", &port]);
    }
    converge("the replicas are in sync", || {
        settled_primary(&servers).is_some()
    });

    let sentinels = [(); 3].map(|()| RealServer::start(program(), &["--sentinel"]));
    for sentinel in &sentinels {
        sentinel.ok(&["SENTINEL", "MONITOR", "locks", "127.0.0.1", &port, "2"]);
    }
    converge("the Sentinels know each other", || {
        sentinels
            .iter()
            .all(|it| it.text(&["INFO", "sentinel"]).contains("sentinels=3"))
    });

    let hosts = sentinels
        .each_ref()
        .map(|it| it.addr().to_string())
        .join(",");
    let fail_over = |_: &RealServer| {
        // A Sentinel that has not yet seen the old primary as a replica would demote it again right
        // after its promotion.
        sentinels
            .iter()
            .all(|sentinel| linked_replicas(sentinel) == REPLICAS)
            && sentinels[0].ask(&["SENTINEL", "FAILOVER", "locks"]) == Reply::Line("+OK".into())
    };
    let url = format!("redis+sentinel://{hosts}/locks");
    outlive_failovers(&url, &servers, fail_over, |_, _| {});
}

/// Ends "Failing over a shard" in `docs/sentinel-and-cluster.md`: waits for the promotion, and then
/// checks until the shard passes, with any repair that the check gives.
fn finish_cluster_failover(url: &str, promoted: &RealServer, shard: &[&RealServer]) {
    converge("the replica is promoted", || {
        let role = promoted.ask(&["ROLE"]);
        matches!(role, Reply::Array(fields) if fields[0] == Reply::Bulk(Some("master".into())))
    });

    converge("the check passes", || {
        let checked = run_on(url, "check");
        for server in shard {
            let repair = format!("On {}, run `", server.addr());
            if let Some((_, rest)) = checked.stdout.split_once(&repair) {
                let (command, _) = rest.split_once('`').unwrap();
                server.ok(&command.split(' ').collect::<Vec<_>>());
            }
        }
        // These servers have no persistence, which gives exit code 1.
        matches!(checked.code, Some(0 | 1))
    });
}

#[test]
#[ignore = "takes several minutes; `.ci/run endurance` runs it"]
fn a_job_outlives_twelve_cluster_failovers() {
    const SHARDS: usize = 3;
    let defaults = "--cluster-node-timeout 15000 --repl-diskless-sync-delay 5";
    let options = format!("{defaults} --cluster-migration-barrier {REPLICAS}");
    let options: Vec<&str> = options.split(' ').collect();
    let program = cluster_program();
    let members =
        (0..SHARDS * (REPLICAS + 1)).map(|_| RealCluster::start_member(&program, &options));
    let cluster = RealCluster::join(&program, members.collect(), SHARDS);

    let shard: Vec<_> = cluster
        .servers
        .iter()
        .skip(cluster.owner("job"))
        .step_by(SHARDS)
        .collect();
    converge("the replicas are in sync", || {
        settled_primary(&shard).is_some()
    });

    outlive_failovers(
        &format!("redis+cluster://{}", cluster.servers[0].addr()),
        &shard,
        |replica| replica.ask(&["CLUSTER", "FAILOVER"]) == Reply::Line("+OK".into()),
        |url, promoted| finish_cluster_failover(url, promoted, &shard),
    );
}

/// Follows the procedure in `docs/server-setup.md`. The servers restart empty, so the holder must
/// repair each one.
#[test]
#[ignore = "takes several minutes; `.ci/run endurance` runs it"]
fn a_job_outlives_twelve_rolling_restarts_of_three_servers() {
    let servers = [(); 3].map(|()| RealServer::start(program(), &[]));
    let url = servers.each_ref().map(RealServer::url).join(",");
    let mut job = Job::start(&url);

    for round in 0..ROUNDS {
        job.await_phase(round);
        for server in &servers {
            server.restart();
            converge("the check passes", || {
                run_on(&url, "check")
                    .stdout
                    .contains("3 of 3 nodes are fit")
            });
        }
        job.await_full_lease(round, &servers.each_ref());
    }
    job.finish();
}
