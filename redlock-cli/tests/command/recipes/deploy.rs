//! Runs the recipe "CI pipelines" of `docs/recipes.md`.

use redlock_test::assert_contains;

use super::{Host, RECIPES, excerpt};
use crate::support::{Running, outcome, until};

const LOCK: &str = "lock:deploy";
/// Adds a commit to the origin's `main`.
const COMMIT: &str = "git -C origin -c user.name=test -c user.email=test@example.com \
    commit --allow-empty --message=change";

/// Returns a checkout of the newest commit, with the recipe's script. Its `deploy` runs `$DEPLOY`.
fn checkout() -> Host {
    let runner = Host::new();
    run(&runner, recipe_text("```sh\n", "```"));
    runner.install("deploy", "#!/bin/sh\neval \"$DEPLOY\"\n");

    run(&runner, "git init --initial-branch=main origin");
    run(&runner, COMMIT);
    run(&runner, "git init; git remote add origin ./origin");
    run(&runner, "git pull origin main");
    runner
}

#[track_caller]
fn run(runner: &Host, script: &str) {
    outcome(runner.shell(["sh", "-ec"], script)).assert_code(0);
}

fn start(runner: &Host, pipeline: &str, deploy: &str) -> Running {
    let mut command = runner.shell(["sh", "-ec"], pipeline);
    command.env("DEPLOY", deploy);
    Running::start(command)
}

/// Returns the recipe's first text between `start` and `end`.
fn recipe_text(start: &str, end: &str) -> &'static str {
    excerpt(RECIPES, "CI pipelines", start, end)
}

/// Returns the line with `redlock run`, for the same lock as the other pipeline.
fn single_step(flags: &str) -> String {
    let arguments = recipe_text("exec redlock run", "\n");
    format!("exec redlock run {flags}{arguments}").replace("lock:rollout", LOCK)
}

fn several_steps() -> String {
    let acquire = recipe_text("Acquire the lock\n  run: ", "\n");
    let deploy = recipe_text("Deploy\n  run: ", "\n");
    let release = recipe_text("Release the lock\n  run: ", "\n");
    format!("({acquire}); ({deploy}); ({release})")
}

/// Returns a script for each form of the recipe.
fn pipelines() -> [String; 2] {
    [single_step(""), several_steps()]
}

/// After a failure, a job of several steps may still roll back, so it must keep its lock.
#[track_caller]
fn assert_lock_after_failure(runner: &Host, pipeline: &str) {
    let is_kept = !runner.fleet.is_free(LOCK);
    assert_eq!(is_kept, pipeline == several_steps(), "{pipeline}");
}

#[redlock_test::requires(git)]
#[test]
fn the_newest_build_reports_the_result_of_its_deployment() {
    for pipeline in pipelines() {
        let runner = checkout();
        for code in [0, 3] {
            let deploy = format!("echo deployed; exit {code}");

            let result = start(&runner, &pipeline, &deploy).finish();

            assert_eq!(result.code, Some(code), "{pipeline}: {result:?}");
            assert_eq!(result.stdout, "deployed\n", "{pipeline}");
            if code == 0 {
                assert!(runner.fleet.is_free(LOCK), "{pipeline}");
            } else {
                assert_lock_after_failure(&runner, &pipeline);
            }
        }
    }
}

#[redlock_test::requires(git)]
#[test]
fn a_build_that_becomes_outdated_while_it_waits_is_not_deployed() {
    for pipeline in pipelines() {
        let runner = checkout();
        run(&runner, &format!("redlock acquire {LOCK} >token"));
        let older = start(&runner, &pipeline, "echo deployed");
        let message = older.stderr_line();
        assert_contains!(message, "waiting");

        run(&runner, COMMIT);
        run(&runner, "redlock release $(cat token)");

        let result = older.finish();
        assert_eq!(result.code, Some(1), "{pipeline}: {result:?}");
        assert_eq!(result.stdout, "", "{pipeline}");
        result.assert_stderr_contains("is outdated");
        assert_lock_after_failure(&runner, &pipeline);
    }
}

#[redlock_test::requires(git)]
#[test]
fn nothing_is_deployed_if_the_newest_commit_is_unknown() {
    for fault in ["mv origin moved", "git -C origin branch --move other"] {
        for pipeline in pipelines() {
            let runner = checkout();
            run(&runner, fault);

            let result = start(&runner, &pipeline, "echo deployed").finish();

            assert_ne!(result.code, Some(0), "{fault}: {result:?}");
            assert_eq!(result.stdout, "", "{fault}: {pipeline}");
            assert_lock_after_failure(&runner, &pipeline);
        }
    }
}

#[redlock_test::requires(git)]
#[test]
fn the_lock_of_a_single_step_has_the_ttl_for_the_stated_outage() {
    let outage_seconds: u64 = recipe_text("an outage of ", " s").parse().unwrap();
    let ttl_ms = 3 * (outage_seconds + 1) * 1000;
    let runner = checkout();
    let pipeline = single_step("");

    let result = start(&runner, &pipeline, &format!("redlock status --json {LOCK}")).finish();

    // A lock is renewed after a third of its TTL.
    let status: serde_json::Value = serde_json::from_str(&result.stdout).unwrap();
    let remaining_ms = status["remaining_ms"].as_u64().unwrap();
    assert!(remaining_ms > ttl_ms * 2 / 3, "{status}");
}

#[redlock_test::requires(git)]
#[test]
fn a_deployed_daemon_outlives_the_step_and_its_lock() {
    // It also ends if a failed test removes the checkout.
    const DAEMON: &str = "while [ -e deploy ]; do sleep 0.01; done; touch survived";
    let pipeline = single_step(recipe_text("starts a daemon, add [`", "`"));

    for code in [0, 3] {
        let runner = checkout();
        let deploy = format!("({DAEMON}) >/dev/null 2>&1 & exit {code}");

        let result = start(&runner, &pipeline, &deploy).finish();

        result.assert_code(code);
        assert!(runner.fleet.is_free(LOCK));

        run(&runner, "rm deploy");
        let survived = runner.path("survived");
        until("the daemon to respond", || survived.exists());
    }
}

#[redlock_test::requires(git)]
#[test]
fn a_cancelled_terraform_step_lets_its_provider_finish() {
    // The provider runs until the tool has been signalled, or a failed test removes the checkout.
    const TOOL: &str = "trap 'touch stopping' TERM
        sh -c 'touch started; while [ -e deploy ] && [ ! -e stopping ]; do sleep 0.01; done' &
        wait $! || wait $!
        echo \"the provider exited with $?\"";
    let flags = recipe_text("OpenTofu, add [`", "`");
    let pipeline = single_step(flags).replace("&& deploy", "&& exec deploy");
    let runner = checkout();
    let step = start(&runner, &pipeline, TOOL);
    until("the provider to start", || runner.path("started").exists());

    step.signal(rustix::process::Signal::TERM);

    assert_eq!(step.finish().stdout, "the provider exited with 0\n");
    assert!(runner.fleet.is_free(LOCK));
}
