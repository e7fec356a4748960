use super::*;
use alloc::vec::Vec;
use std::assert_matches;

fn scan(protocol: Protocol, bytes: &[u8]) -> Result<Option<usize>, Violation> {
    Scanner::new(protocol)
        .scan(bytes)
        .map(|frame| frame.map(|frame| frame.len))
}

/// Asserts that `bytes` are exactly one frame, whether they arrive at once or byte by byte.
fn assert_one_frame(protocol: Protocol, bytes: &[u8]) {
    assert_eq!(
        scan(protocol, bytes),
        Ok(Some(bytes.len())),
        "{}",
        bytes.escape_ascii()
    );

    let mut scanner = Scanner::new(protocol);
    for end in 0..bytes.len() {
        assert_eq!(
            scanner.scan(&bytes[..end]),
            Ok(None),
            "{} at {end}",
            bytes.escape_ascii()
        );
    }
    assert_eq!(scanner.scan(bytes).unwrap().unwrap().len, bytes.len());
}

#[test]
fn whole_frames_of_each_protocol() {
    for frame in [
        &b"+OK\r\n"[..],
        b"+\r\n",
        b"-ERR \0\xff bad\r\n",
        b":0\r\n",
        b":-9223372036854775808\r\n",
        b"$0\r\n\r\n",
        b"$5\r\na\r\nb\0\r\n",
        b"*0\r\n",
        b"*2\r\n*1\r\n:1\r\n$1\r\nx\r\n",
    ] {
        assert_one_frame(Protocol::Resp2, frame);
        assert_one_frame(Protocol::Resp3, frame);
    }

    assert_one_frame(Protocol::Resp2, b"$-1\r\n");
    assert_one_frame(Protocol::Resp2, b"*-1\r\n");

    for frame in [
        &b"_\r\n"[..],
        b"#t\r\n",
        b"#f\r\n",
        b",1.5e-7\r\n",
        b",inf\r\n",
        b"(-123456789012345678901234567890\r\n",
        b"!5\r\nERR x\r\n",
        b"=7\r\ntxt:a\r\n\r\n",
        b"%2\r\n+a\r\n:1\r\n+b\r\n*0\r\n",
        b"%0\r\n",
        b"~1\r\n:1\r\n",
        b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n",
        b"|1\r\n+a\r\n+b\r\n",
        b"|0\r\n",
        b"*2\r\n|1\r\n+a\r\n+b\r\n:1\r\n|0\r\n:2\r\n",
    ] {
        assert_one_frame(Protocol::Resp3, frame);
    }
}

#[test]
fn the_first_frame_ends_where_the_next_begins() {
    assert_eq!(scan(Protocol::Resp2, b"+OK\r\n:1\r\n"), Ok(Some(5)));
    assert_eq!(
        scan(Protocol::Resp3, b"|1\r\n+a\r\n+b\r\n+OK\r\n"),
        Ok(Some(12))
    );
}

#[test]
fn negotiating_takes_either_protocol_by_the_first_byte() {
    let frame = Scanner::new(Protocol::Negotiating)
        .scan(b"%1\r\n+a\r\n_\r\n")
        .unwrap()
        .unwrap();
    assert_eq!(frame.protocol, Protocol::Resp3);

    let frame = Scanner::new(Protocol::Negotiating)
        .scan(b"-NOPROTO x\r\n")
        .unwrap()
        .unwrap();
    assert_eq!(frame.protocol, Protocol::Resp2);

    assert_eq!(scan(Protocol::Negotiating, b"*1\r\n$-1\r\n"), Ok(Some(9)));
    assert_matches!(
        scan(Protocol::Negotiating, b"_\r\n"),
        Err(Violation::UnknownType(_))
    );
}

#[test]
fn numbers_are_as_servers_print_them() {
    for bad in [
        ":+1",
        ":-0",
        ":007",
        ":",
        ":1 ",
        ": 1",
        ":9223372036854775808",
        ":1e3",
        "$+1",
        "$01",
        "$",
        "*x",
        "$-2",
    ] {
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let bytes = [bad.as_bytes(), b"\r\n"].concat();
            assert_matches!(
                scan(protocol, &bytes),
                Err(Violation::BadNumber(_)),
                "{bad}"
            );
        }
    }

    for bad in ["$-1", "*-1", "%-1", ",", "(1.5", "(", "(--1"] {
        let bytes = [bad.as_bytes(), b"\r\n"].concat();
        assert_matches!(
            scan(Protocol::Resp3, &bytes),
            Err(Violation::BadNumber(_)),
            "{bad}"
        );
    }
}

#[test]
fn each_protocol_has_its_own_types_only() {
    for bytes in [
        &b"_\r\n"[..],
        b"#t\r\n",
        b",1\r\n",
        b"(1\r\n",
        b"!1\r\n",
        b"=1\r\n",
        b"%0\r\n",
        b"~0\r\n",
        b">0\r\n",
        b"|0\r\n",
    ] {
        assert_matches!(scan(Protocol::Resp2, bytes), Err(Violation::UnknownType(_)));
    }

    for bytes in [&b"HELLO 3\r\n"[..], b"x", b"\r\n", b"\0", b"\x15\x03\x01"] {
        assert_matches!(scan(Protocol::Resp2, bytes), Err(Violation::UnknownType(_)));
        assert_matches!(scan(Protocol::Resp3, bytes), Err(Violation::UnknownType(_)));
    }

    for bytes in [
        &b"$?\r\n"[..],
        b"*?\r\n",
        b"%?\r\n",
        b"~?\r\n",
        b">?\r\n",
        b";4\r\n",
        b".\r\n",
    ] {
        assert_eq!(scan(Protocol::Resp3, bytes), Err(Violation::Streamed));
    }

    assert_eq!(
        scan(Protocol::Resp3, b"*1\r\n>1\r\n:1\r\n"),
        Err(Violation::NestedPush)
    );
}

#[test]
fn line_ends_are_checked_everywhere() {
    for bytes in [
        &b"+a\nb\r\n"[..],
        b"+a\rb\r\n",
        b":1\n",
        b"$1\r\nabc\r\n",
        b"$1\r\na\rb",
        b"*1\n:1\r\n",
        b"$0\r\n\n",
    ] {
        assert_matches!(
            scan(Protocol::Resp2, bytes),
            Err(Violation::BadLineEnd(_)),
            "{}",
            bytes.escape_ascii()
        );
    }

    for bytes in [
        &b"_x\r\n"[..],
        b"#x\r\n",
        b"#\r\n",
        b"=3\r\ntxt\r\n",
        b"=5\r\ntxt;a\r\n",
    ] {
        assert_matches!(
            scan(Protocol::Resp3, bytes),
            Err(Violation::Malformed(_)),
            "{}",
            bytes.escape_ascii()
        );
    }
}

#[test]
fn limits_are_exact() {
    let nested = |depth: usize| [b"*1\r\n".repeat(depth), b":1\r\n".to_vec()].concat();
    assert_one_frame(Protocol::Resp2, &nested(MAX_DEPTH));
    assert_eq!(
        scan(Protocol::Resp2, &nested(MAX_DEPTH + 1)),
        Err(Violation::TooDeep)
    );

    let flat = |count: usize| {
        [
            alloc::format!("*{count}\r\n").into_bytes(),
            b":1\r\n".repeat(count),
        ]
        .concat()
    };
    assert_one_frame(Protocol::Resp2, &flat(1024));
    assert_eq!(
        scan(Protocol::Resp2, &flat(1025)),
        Err(Violation::TooManyElements)
    );
    let twice: Vec<u8> = [b"*2\r\n".to_vec(), flat(512), flat(511)].concat();
    assert_eq!(
        scan(Protocol::Resp2, &twice),
        Err(Violation::TooManyElements)
    );
    assert_eq!(
        scan(Protocol::Resp3, b"%513\r\n"),
        Err(Violation::TooManyElements)
    );

    let bulk = |len: usize| {
        [
            alloc::format!("${len}\r\n").into_bytes(),
            alloc::vec![b'x'; len],
            b"\r\n".to_vec(),
        ]
        .concat()
    };
    let longest = MAX_FRAME - b"$131061\r\n\r\n".len();
    assert_eq!(scan(Protocol::Resp2, &bulk(longest)), Ok(Some(MAX_FRAME)));
    assert_eq!(
        scan(Protocol::Resp2, b"$131062\r\n"),
        Err(Violation::TooLong)
    );

    let line = |len: usize| [alloc::vec![b'+'; len - 2], b"\r\n".to_vec()].concat();
    assert_eq!(scan(Protocol::Resp2, &line(MAX_FRAME)), Ok(Some(MAX_FRAME)));
    assert_eq!(
        scan(Protocol::Resp2, &line(MAX_FRAME + 1)),
        Err(Violation::TooLong)
    );

    assert_eq!(
        scan(Protocol::Resp2, &b":1".repeat(21)),
        Err(Violation::BadNumber(excerpt(b":1:1:1:1")))
    );
}
