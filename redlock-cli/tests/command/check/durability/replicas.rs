//! A replica needs the same proof as its primary.

use redlock_test::{RealServer, concurrently, installed, requires};

use super::table::is_acl_checked;
use crate::check::{assert_verdict_on, check};

#[requires(servers)]
#[test]
fn a_replicas_default_user_is_checked_with_the_key_prefix_and_database() {
    let programs = installed();
    let affected = |path| {
        programs
            .iter()
            .find(|it| it.path == path && is_acl_checked(it))
    };

    concurrently(redlock_test::programs(), |path| {
        let servers = RealServer::start_replicated(path);
        let [primary, replica] = &servers;
        for server in &servers {
            server.ok(&["CONFIG", "SET", "appendfsync", "always"]);
            server.ok(&["CONFIG", "SET", "appendonly", "yes"]);
            redlock_test::converge("the AOF is complete", || {
                let info = server.text(&["INFO", "persistence"]);
                info.contains("aof_rewrite_in_progress:0")
                    && info.contains("aof_rewrite_scheduled:0")
            });
        }

        let url = format!("redis://operator:sesame@{}/1?replicas=1", primary.addr());
        let assert_warns = |rules: &[&str], is_restricted: bool| {
            replica.ok(&[&["ACL", "SETUSER", "default", "resetkeys"], rules].concat());
            let options = "--key-prefix lock: --sampling 0 --ttl 1s --restart-guard 0";
            let (_, json) = check(std::slice::from_ref(&url), options);

            if is_restricted && affected(path).is_some() {
                let finding = format!("{}, once promoted: Even a clean restart", replica.addr());
                assert_verdict_on(&json, 0, "persistence", "warning", &finding);
            } else {
                assert_verdict_on(&json, 0, "persistence", "ok", "Locks survive");
            }
        };

        assert_warns(&["~lock:*"], false);
        assert_warns(&["~app:*"], true);
        if affected(path).is_some_and(|it| it.product == "Valkey" && it.version >= (9, 1)) {
            assert_warns(&["~*", "db=1"], false);
            assert_warns(&["~*", "resetdbs", "db=0"], true);
        }
    });
}
