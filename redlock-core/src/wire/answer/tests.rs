use super::*;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use std::assert_matches;

const SET: Form = Form::Set;
const SET_ALL: Form = Form::SetAll;
const IFEQ: Form = Form::Extend(ExtendForm::Ifeq);
const EXTEND: Form = Form::Extend(ExtendForm::Script);
const EXTEND_ALL: Form = Form::ExtendAll;
const CHECK: Form = Form::Check(ExtendForm::Ifeq);
const CHECK_ALL: Form = Form::Check(ExtendForm::Script);
const DELEX: Form = Form::Delete(DeleteForm::Delex);
const DELIFEQ: Form = Form::Delete(DeleteForm::Delifeq);
const RELEASE: Form = Form::Delete(DeleteForm::Script);
const RELEASE_ALL: Form = Form::DeleteAll(3);
const FENCED: Form = Form::FencedSet(2);
const ALL: [Form; 19] = [
    SET,
    Form::FirstSet(ExtendForm::Script),
    Form::RenewableSet,
    SET_ALL,
    IFEQ,
    EXTEND,
    EXTEND_ALL,
    CHECK,
    CHECK_ALL,
    DELEX,
    DELIFEQ,
    RELEASE,
    RELEASE_ALL,
    FENCED,
    Form::FencedCount(2),
    Form::FencedRepair,
    Form::Raise,
    Form::Join,
    Form::Leave,
];

fn error(line: &str) -> ServerError {
    ServerError::parse(line.as_bytes())
}

fn replies() -> Vec<Reply> {
    let mut replies: Vec<Reply> = [-2, -1, 0, 1, 2, 3, 4, i64::MAX, i64::MIN]
        .map(Reply::Integer)
        .to_vec();
    replies.extend([
        Reply::Ok,
        Reply::Null,
        Reply::Other("double"),
        Reply::Other("boolean"),
    ]);
    replies.extend(["", "ok", "OK ", "QUEUED", "1"].map(|text| Reply::Simple(text.into())));
    replies.extend(
        ["", "1", "0", "OK"].map(|text| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()))),
    );
    replies.extend([
        Reply::Array(vec![Reply::Integer(1)]),
        Reply::Map(vec![]),
        Reply::Push(vec![Reply::Ok]),
    ]);
    replies
}

#[test]
fn r3_only_the_exact_reply_is_a_vote() {
    for form in ALL {
        let (yes, no): (Vec<Reply>, Vec<Reply>) = match form.expected() {
            _ if form == RELEASE_ALL => (
                vec![Reply::Integer(3)],
                (0..3).map(Reply::Integer).collect(),
            ),
            Expected::Status => (vec![Reply::Ok], vec![Reply::Null]),
            Expected::Count(most) => (
                (1..).take(most.into()).map(Reply::Integer).collect(),
                vec![Reply::Integer(0)],
            ),
            Expected::Counters(_) | Expected::Queue => (vec![], vec![Reply::Integer(0)]),
        };

        for reply in replies() {
            let answer = form.interpret(reply.clone());
            match answer {
                CommandResult::Yes => assert!(yes.contains(&reply), "{form:?} {reply:?}"),
                CommandResult::No => assert!(no.contains(&reply), "{form:?} {reply:?}"),
                CommandResult::Unexpected(text) => {
                    assert!(
                        !yes.contains(&reply) && !no.contains(&reply),
                        "{form:?} {text}"
                    );
                }
                CommandResult::Error(_) | CommandResult::Counters(..) | CommandResult::Queue(_) => {
                    panic!("{form:?} {reply:?}")
                }
            }
        }
    }
}

#[test]
fn an_unexpected_reply_is_described() {
    let text = |form: Form, reply| match form.interpret(reply) {
        CommandResult::Unexpected(text) => text,
        answer @ (CommandResult::Yes
        | CommandResult::Counters(..)
        | CommandResult::Queue(_)
        | CommandResult::No
        | CommandResult::Error(_)) => {
            panic!("{answer:?}")
        }
    };

    assert_eq!(
        text(EXTEND, Reply::Integer(2)),
        ":2 where :0 to :1 was expected"
    );
    assert_eq!(text(EXTEND, Reply::Ok), "+OK where :0 to :1 was expected");
    assert_eq!(
        text(SET, Reply::Bulk(Bytes::copy_from_slice(b"1"))),
        "a string of 1 bytes where +OK or a null was expected"
    );
}

#[test]
fn r4_every_error_is_an_error_and_no_contention() {
    let lines = [
        "LOADING x",
        "READONLY x",
        "MASTERDOWN x",
        "MISCONF x",
        "OOM x",
        "NOPERM x",
        "NOAUTH x",
        "MOVED 1 a:1",
        "ASK 1 a:1",
        "CLUSTERDOWN x",
        "BUSY x",
        "NOREPLICAS x",
        "TRYAGAIN x",
        "LOCKED x",
        "oops",
        "ERR x",
    ];

    for form in ALL {
        for line in lines {
            assert_eq!(
                form.interpret(Reply::Error(error(line))),
                CommandResult::Error(error(line)),
                "{form:?}"
            );
        }
    }
}

#[test]
fn wrongtype_from_a_comparison_is_a_refusal() {
    let native = "WRONGTYPE Operation against a key holding the wrong kind of value";
    let script = "WRONGTYPE Operation against a key holding the wrong kind of value \
                  script: on @user_script:1.";
    let delex = "ERR Key should be of string type if conditions are specified";

    for form in [
        IFEQ,
        EXTEND,
        EXTEND_ALL,
        CHECK,
        CHECK_ALL,
        DELEX,
        DELIFEQ,
        RELEASE,
        RELEASE_ALL,
    ] {
        for line in [native, script, delex] {
            assert_eq!(
                form.interpret(Reply::Error(error(line))),
                CommandResult::No,
                "{form:?} {line}"
            );
        }
    }

    assert_eq!(
        SET.interpret(Reply::Error(error(native))),
        CommandResult::Error(error(native))
    );
}

#[test]
fn r22_a_native_form_that_is_refused_falls_back_to_the_script() {
    for (line, fallback) in [
        (
            "ERR unknown command 'DELEX', with args beginning with: 'k' 'IFEQ' 'v' ",
            Fallback::Unknown,
        ),
        ("ERR syntax error", Fallback::Unknown),
        (
            "ERR wrong number of arguments for 'delex' command",
            Fallback::Unknown,
        ),
        (
            "NOPERM User u has no permissions to run the 'delex' command",
            Fallback::NotAllowed,
        ),
    ] {
        for form in ALL {
            let is_native = matches!(form, IFEQ | CHECK | DELEX | DELIFEQ);
            let expected = is_native.then_some(fallback);
            assert_eq!(form.fallback(&error(line)), expected, "{form:?} {line}");
        }
    }

    let key = "NOPERM No permissions to access a key";
    for line in [
        "NOAUTH x",
        "READONLY x",
        "MISCONF x",
        "BUSY x",
        "LOADING x",
        "oops",
        key,
    ] {
        assert!(
            ALL.iter().all(|form| form.fallback(&error(line)).is_none()),
            "{line}"
        );
    }
}

#[test]
fn a_fenced_set_answers_with_its_counters() {
    let bulks = |texts: &[&str]| {
        Reply::Array(
            texts
                .iter()
                .map(|text| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes())))
                .collect(),
        )
    };

    assert_eq!(
        FENCED.interpret(bulks(&["12", "9"])),
        CommandResult::Counters(9, 12)
    );

    // A double cannot distinguish these, which is why counters are strings.
    let below = "9007199254740992";
    let above = "9007199254740993";
    let CommandResult::Counters(lowest, highest) = FENCED.interpret(bulks(&[above, below])) else {
        panic!()
    };
    assert_eq!(highest - lowest, 1);

    assert_eq!(FENCED.interpret(Reply::Integer(0)), CommandResult::No);
    for garbled in [
        bulks(&["12"]),
        bulks(&["1", "2", "3"]),
        bulks(&["12", ""]),
        bulks(&["12", "x"]),
        bulks(&["12", "-3"]),
        bulks(&["12", "0"]),
        bulks(&["12", "1.5"]),
        bulks(&["12", "99999999999999999999"]),
        Reply::Array(vec![Reply::Integer(12), Reply::Integer(9)]),
        Reply::Integer(1),
        Reply::Ok,
        Reply::Null,
    ] {
        assert_matches!(
            FENCED.interpret(garbled.clone()),
            CommandResult::Unexpected(_),
            "{garbled:?}"
        );
    }

    let wrongtype =
        error("WRONGTYPE Operation against a key holding the wrong kind of value script: x");
    for form in [FENCED, Form::FencedRepair, Form::Raise] {
        assert_eq!(
            form.interpret(Reply::Error(wrongtype.clone())),
            CommandResult::Error(wrongtype.clone())
        );
    }
}

#[test]
fn r14_under_oom_the_script_extends() {
    let oom = error("OOM command not allowed when used memory > 'maxmemory'.");
    assert_eq!(IFEQ.fallback(&oom), Some(Fallback::OutOfMemory));
    assert_eq!(EXTEND.fallback(&oom), None);
    assert_eq!(SET.fallback(&oom), None);
}
