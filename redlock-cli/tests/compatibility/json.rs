//! Every JSON field that the release prints is still printed, with the same type.

use crate::fixture::Version::{self, Current, Released};
use crate::fixture::{Fleet, finish};
use serde_json::Value;
use std::collections::BTreeSet;

/// Fields whose text programs may match. Other strings are prose, or depend on timing.
const STABLE_STRINGS: [&str; 12] = [
    "address",
    "client",
    "extend_by",
    "fence",
    "holder",
    "mode",
    "product",
    "release_by",
    "resource",
    "role",
    "state",
    "token",
];

/// Collects the path of every field, and its type or stable value unless it is null.
fn describe(path: &str, value: &Value, facts: &mut BTreeSet<String>) {
    facts.insert(path.to_owned());

    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(text) if STABLE_STRINGS.contains(&path.rsplit('.').next().unwrap()) => text,
        Value::String(_) => "string",
        Value::Array(items) => {
            for item in items {
                describe(&format!("{path}[]"), item, facts);
            }
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                describe(&format!("{path}.{name}"), field, facts);
            }
            "object"
        }
    };
    facts.insert(format!("{path}: {kind}"));
}

fn json(fleet: &Fleet, version: Version, args: &str) -> Value {
    let output = fleet.command(version, args).output().unwrap();
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{version:?} `{args}`: {error}: {output:?}"))
}

/// Compares the output of both versions. `witness` proves that the test set up the intended
/// situation.
#[track_caller]
fn assert_compatible(fleet: &Fleet, args: &str, witness: &str) {
    let outputs = [Released, Current].map(|version| json(fleet, version, args));
    assert_fields_are_kept(args, outputs, witness);
}

/// Like [`assert_compatible`], for given outputs of the released and the current version.
#[track_caller]
fn assert_fields_are_kept(args: &str, outputs: [Value; 2], witness: &str) {
    let [released, current] = outputs.map(|json| {
        let mut facts = BTreeSet::new();
        describe("", &json, &mut facts);
        facts
    });
    assert!(
        released.contains(witness),
        "{witness} is not in {released:#?}"
    );

    let missing: Vec<_> = released.difference(&current).collect();
    assert!(
        missing.is_empty(),
        "`redlock {args}` no longer prints {missing:#?}"
    );
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn status_fields_are_kept() {
    let fleet = Fleet::of(3);
    assert_compatible(&fleet, "status --json job", ".state: free");

    let holder = fleet.hold(Released, "--fenced");
    let waiter = fleet.spawn(Current, "--client-name waiter", "true");
    fleet.wait_for_queue(1);
    assert_compatible(&fleet, "status --json job", ".waiting[].client: waiter");
    finish(holder);
    finish(waiter);

    fleet.servers[0].ok(&["SET", "data", "text"]);
    fleet.servers[1].integer(&["RPUSH", "data", "item"]);
    assert_compatible(&fleet, "status --json data", ".nodes[].state: not-a-string");
    fleet.servers[2].freeze();
    assert_compatible(&fleet, "status --json data", ".nodes[].error: string");
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn check_fields_are_kept() {
    let fleet = Fleet::of(4);
    fleet.servers[0].freeze();
    assert_compatible(&fleet, "check --json", ".verdicts[].advice: string");
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn slot_fields_are_kept() {
    let fleet = Fleet::of(1);
    let args = "status --json --slots 2 job";

    for state in [".state: free", ".state: held"] {
        fleet.expect(Released, "acquire --slots 2 job", 0);
        assert_compatible(&fleet, args, state);
    }
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn list_fields_are_kept() {
    let fleet = Fleet::of(3);
    let args = "list --json";

    for (options, witness) in [
        ("", ".locks[].held_since: integer"),
        ("--shared", ".locks[].readers[].held_on: integer"),
    ] {
        let holder = fleet.hold(Released, options);
        assert_compatible(&fleet, args, witness);

        let waiter = fleet.spawn(Current, "--client-name waiter", "true");
        fleet.wait_for_queue(1);
        assert_compatible(&fleet, args, ".locks[].waiting[].client: waiter");
        finish(holder);
        finish(waiter);
    }

    fleet.servers[2].freeze();
    assert_compatible(&fleet, args, ".nodes[].error: string");
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn acquire_fields_are_kept() {
    let fleet = Fleet::of(1);

    for (args, witness) in [
        ("acquire --json job", ".token: releases"),
        ("acquire --json --fenced job", ".fence: decimal"),
    ] {
        // Each grant has its own token and fence, so compare what they are instead of their text.
        let outputs = [Released, Current].map(|version| {
            let mut json = json(&fleet, version, args);
            let token = json["token"].as_str().unwrap();
            fleet.expect(Released, &format!("release {token}"), 0);
            json["token"] = "releases".into();

            let fence = json["fence"].as_str();
            if fence.is_some_and(|fence| fence.parse::<u64>().is_ok()) {
                json["fence"] = "decimal".into();
            }
            json
        });
        assert_fields_are_kept(args, outputs, witness);
    }
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn bench_fields_are_kept() {
    let args = "bench --json --duration 200ms --node-timeout 5s";
    assert_compatible(&Fleet::of(1), args, ".cycle_us.p999: integer");
}
