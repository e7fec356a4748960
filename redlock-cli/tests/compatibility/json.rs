//! Every JSON field that the release prints is still printed, with the same type.

use crate::fixture::Version::{Current, Released};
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

/// Compares the output of both versions. `witness` proves that the test set up the intended
/// situation.
#[track_caller]
fn assert_compatible(fleet: &Fleet, args: &str, witness: &str) {
    let [released, current] = [Released, Current].map(|version| {
        let output = fleet.command(version, args).output().unwrap();
        let json = serde_json::from_slice(&output.stdout).unwrap();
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
