//! Both versions exit with the documented code in the same situations.

use crate::fixture::Version::{Current, Released};
use crate::fixture::{Fleet, expect_exit};
use std::thread;

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn with_a_working_node() {
    for version in [Released, Current] {
        let fleet = Fleet::of(1);
        fleet.servers[0].integer(&["RPUSH", "data", "item"]);
        fleet.expect(version, "acquire busy", 0);
        let token = fleet.expect(version, "acquire job", 0);
        let extend = format!("extend {token}");
        let release = format!("release {token}");

        for (args, code) in [
            (extend.as_str(), 0),
            (&release, 0),
            (&extend, 70),
            (&release, 70),
            ("extend not-a-token", 64),
            ("release not-a-token", 64),
            ("run job -- true", 0),
            ("run job -- /dev/null", 126),
            ("run job -- /no/such/command", 127),
            ("run job", 64),
            ("run --ttl never job -- true", 64),
            ("run --max-hold 1s job -- sleep 60", 70),
            ("run --wait 0 busy -- true", 75),
            ("run --wait 1s busy -- true", 75),
            ("run --wait 0 --busy-exit 9 busy -- true", 9),
            ("acquire --wait 0 busy", 75),
            ("status busy", 0),
            ("status free", 0),
            ("list", 0),
            // Only safe nodes pass, and these have no persistence.
            ("check", 1),
            ("unlock busy", 64),
            ("unlock --force --yes data", 64),
            ("unlock --force --yes busy", 0),
            ("unlock --force --yes free", 0),
        ] {
            fleet.expect(version, args, code);
        }

        for (script, code) in [
            ("exit 42", 42),
            ("kill -KILL $$", 137),
            ("[ $REDLOCK_RESOURCE = job ]", 0),
        ] {
            expect_exit(fleet.command(version, "run job -- sh -c").arg(script), code);
        }
    }
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn without_a_quorum() {
    let fleet = &Fleet::of(1);
    let token = fleet.expect(Released, "acquire job", 0);
    fleet.servers[0].freeze();

    let extend = format!("extend --timeout 2s {token}");
    let release = format!("release --timeout 2s {token}");
    let commands = [
        "run --wait 0 job -- true",
        "acquire --wait 0 job",
        &extend,
        &release,
        "status job",
        "list",
        "check",
        "unlock --force --yes job",
    ];

    // Each command waits for several seconds before it gives up.
    thread::scope(|scope| {
        for args in commands {
            for version in [Released, Current] {
                scope.spawn(move || fleet.expect(version, args, 69));
            }
        }
    });
}
