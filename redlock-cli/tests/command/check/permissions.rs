//! What `redlock check` and a client do on real servers if one ACL rule of the manual is missing.

use std::path::Path;

use redlock_test::permissions::{self, documented};
use redlock_test::{
    RealCluster, RealServer, Reply, SentinelGroup, on_all_versions, on_each_product, programs,
    requires,
};
use serde_json::Value;

use self::Effect::{Basic, Note, Problem, TwoHolders, Unreported, Warning};
use self::Place::{Cluster, Replicated, Sentinel, Server};
use crate::check::{assert_verdict_on, check};
use crate::support::{outcome, redlock};

/// Where a rule is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Server,
    Replicated,
    Cluster,
    Sentinel,
}

/// What the check must report about a missing rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// Locks do not work.
    Problem,
    /// A problem if basic locks need the rule on this server version, and otherwise a note.
    Basic,
    /// The client carries on with weaker exclusion. A warning and the manual must name that risk.
    TwoHolders,
    /// Locks can become unavailable.
    Warning,
    Note,
    /// The rule only saves load, or its feature fails with an error.
    Unreported,
}

/// Every rule of the manual needs an entry, so that no new one can weaken exclusion unnoticed.
const TABLE: &[(Place, Effect, &str)] = &[
    (Server, Problem, "~lock:* +set +select"),
    (Server, Basic, "+eval +get +del +pexpire"),
    (Server, TwoHolders, "+info"),
    (Server, Note, "+pttl"),
    (Server, Note, "+delex +delifeq +ping +config|get"),
    (Server, Note, "+exists +incr +persist +time"),
    (Server, Note, "+client|tracking +client|caching +getrange"),
    (
        Server,
        Note,
        "&redlock:* +subscribe +publish +pubsub|numsub",
    ),
    (
        Server,
        Note,
        "+zadd +zrem +zscore +zrangebyscore +zrevrange",
    ),
    (Server, Unreported, "+evalsha +scan"),
    (Server, Unreported, "+pexpireat +zremrangebyscore"),
    // It matters only with an AOF, which `check_durability` covers.
    (Server, Unreported, "+acl|dryrun"),
    (Replicated, Problem, "+wait"),
    (Cluster, Warning, "+cluster|slots +asking ~{lock:*"),
    (Cluster, Note, "+cluster|nodes"),
    (Cluster, Note, "+pttl"),
    (Cluster, Unreported, "+cluster|info"),
    (Sentinel, Problem, "+sentinel|get-master-addr-by-name"),
    (Sentinel, TwoHolders, "+sentinel|master +subscribe"),
    (
        Sentinel,
        TwoHolders,
        "&+try-failover &+promoted-slave &+switch-master",
    ),
    (Sentinel, Note, "+sentinel|replicas +sentinel|ckquorum"),
];

/// The node timeout keeps a busy machine from causing a problem.
const OPTIONS: &str = "--key-prefix lock: --node-timeout 4s --ttl 2m";

/// A node whose ACL user follows the manual.
struct Setup<'a> {
    place: Place,
    program: &'a Path,
    url: String,
    /// The servers that have the user.
    servers: &'a [RealServer],
    rules: Vec<String>,
}

impl Setup<'_> {
    /// Tests the complete user, and then the user without each of `rules`.
    fn remove_each(&self, rules: &[String]) {
        self.grant_all_except(None);
        let report = self.check();
        assert_verdict_on(&report, 0, "rights", "ok", "");
        for rule in rules {
            assert_eq!(worst_verdict(&report, rule), None, "with {rule}");
        }
        assert_eq!(self.lock_and_count_warnings(), 0);

        for rule in rules {
            self.grant_all_except(Some(rule));
            self.assert_effect(rule);
        }
    }

    fn assert_effect(&self, rule: &str) {
        let effect = self.effect(rule);
        let expected = match effect {
            Problem => Some("problem"),
            TwoHolders | Warning => Some("warning"),
            Note | Basic => Some("note"),
            Unreported => None,
        };

        let report = self.check();
        let verdict = worst_verdict(&report, rule);
        let severity = verdict.and_then(|verdict| verdict["severity"].as_str());
        assert_eq!(severity, expected, "without {rule}: {report:#}");

        if effect == TwoHolders {
            let finding = verdict.unwrap()["finding"].as_str().unwrap();
            assert!(finding.contains("two holders"), "without {rule}: {finding}");
        }

        if effect != Problem {
            let is_subscription = rule == "+subscribe" || rule.starts_with('&');
            let warnings = usize::from(self.place == Sentinel && is_subscription);
            assert_eq!(self.lock_and_count_warnings(), warnings, "without {rule}");
        }
    }

    /// Looks the rule up, and applies the table's conditions on the server version.
    fn effect(&self, rule: &str) -> Effect {
        let entry = TABLE.iter().find(|(place, _, rules)| {
            *place == self.place && rules.split(' ').any(|listed| listed == rule)
        });
        let Some(&(_, effect, _)) = entry else {
            panic!("the table lacks {rule} for {:?}", self.place);
        };

        if effect == Basic && permissions::minimal(self.program).contains(&rule.to_owned()) {
            Problem
        } else {
            effect
        }
    }

    fn grant_all_except(&self, missing: Option<&str>) {
        let mut command = words("ACL SETUSER locks reset resetchannels on >pw");
        let rules = self.rules.iter().map(String::as_str);
        command.extend(rules.filter(|rule| Some(*rule) != missing));

        for server in self.servers {
            server.ok(&command);
        }
    }

    fn check(&self) -> Value {
        let urls = std::slice::from_ref(&self.url);
        let (_, report) = check(urls, &format!("--sampling 0 {OPTIONS}"));
        report
    }

    /// Runs a job under a lock that the previous call must have released. Returns the number of
    /// warnings about the Sentinels.
    fn lock_and_count_warnings(&self) -> usize {
        let url = &self.url;
        let line = format!("run --verbose --node {url} {OPTIONS} --wait 0 job -- true");

        let run = outcome(redlock(&line));
        run.assert_code(0);
        run.stderr.matches("cannot subscribe to a Sentinel").count()
    }
}

/// Returns the most severe verdict that names the rule.
fn worst_verdict<'a>(report: &'a Value, rule: &str) -> Option<&'a Value> {
    let other_name = match rule {
        "~lock:*" => "~PREFIX*",
        // The verdict quotes the error, in which Redis 6.2 omits the subcommand.
        "+sentinel|get-master-addr-by-name" => "+sentinel",
        _ => rule,
    };
    let names_rule = |verdict: &Value| {
        let text = verdict.to_string();
        text.split([' ', '.', ',', '"', '`', ')'])
            .any(|word| word == rule || word == other_name)
    };

    let verdicts = report["nodes"][0]["verdicts"].as_array().unwrap();
    ["problem", "warning", "note"].iter().find_map(|severity| {
        verdicts
            .iter()
            .find(|verdict| verdict["severity"] == *severity && names_rule(verdict))
    })
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns the rules for all features and subcommands on a single server.
fn server_rules(program: &Path) -> Vec<String> {
    let mut rules = permissions::example();
    rules.extend(permissions::all_features(program));
    rules.sort();
    rules.dedup();
    rules
}

#[requires(servers)]
#[test]
fn each_missing_rule_of_a_server_has_its_effect() {
    on_all_versions(|program| {
        let server = RealServer::start(program, &[]);
        let setup = Setup {
            place: Server,
            program,
            url: format!("redis://locks:pw@{}/1", server.addr()),
            servers: &[server],
            rules: server_rules(program),
        };
        setup.remove_each(&setup.rules);
    });
}

#[requires(servers)]
#[test]
fn each_missing_rule_of_a_cluster_has_its_effect() {
    let program = programs().last().unwrap();
    let cluster = RealCluster::start(program, 2, 0);
    let mut rules = documented("Redis Cluster");
    rules.extend(documented("`redlock check` in a cluster"));
    rules.push("~{lock:*".to_owned());

    let setup = Setup {
        place: Cluster,
        program,
        url: format!("redis://locks:pw@{}", cluster.servers[0].addr()),
        servers: &cluster.servers,
        rules: [server_rules(program), rules.clone()].concat(),
    };
    setup.remove_each(&rules);
}

#[requires(servers)]
#[test]
fn each_missing_rule_of_a_sentinel_group_has_its_effect() {
    on_each_product(|program| {
        let group = SentinelGroup::start(program);
        let url = group.url();

        let mut rules = documented("Sentinel, for the user on the Sentinels");
        rules.extend(documented("`redlock check`, for the user on the Sentinels"));
        let sentinels = Setup {
            place: Sentinel,
            program,
            url: format!("{url}?sentinel_username=locks&sentinel_password=pw"),
            servers: &group.sentinels,
            rules,
        };
        sentinels.remove_each(&sentinels.rules);

        let rules = documented("Replica acknowledgement");
        let servers = Setup {
            place: Replicated,
            program,
            url: format!("{}?replicas=1", url.replace("://", "://locks:pw@")),
            servers: &group.servers,
            rules: [server_rules(program), rules.clone()].concat(),
        };
        servers.remove_each(&rules);
    });
}

/// Advice to grant `+set` or `+select` would change nothing.
#[requires(servers)]
#[test]
fn a_denied_database_is_not_mistaken_for_a_denied_command() {
    on_each_product(|program| {
        let server = RealServer::start(program, &[]);
        let created = server.ask(&words("ACL SETUSER app on >pw ~* &* +@all db=1"));
        // Only Valkey from 9.1 has rules for databases.
        if matches!(&created, Reply::Line(line) if line.contains("'db=1': Syntax error")) {
            return;
        }

        for database in [0, 2] {
            let url = format!("redis://app:pw@{}/{database}", server.addr());
            let (checked, report) = check(&[url], "--sampling 0");

            checked.assert_code(69);
            let finding = format!("may not access database {database}");
            assert_verdict_on(&report, 0, "login", "problem", &finding);
            for rule in ["+set", "+select"] {
                assert!(!checked.stdout.contains(rule), "{report:#}");
            }
        }
    });
}
