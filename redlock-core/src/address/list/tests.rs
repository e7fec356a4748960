use alloc::format;
use alloc::string::{String, ToString as _};

use proptest::prelude::*;

use super::*;

fn file(text: &str) -> Result<Vec<Address>, AddressError> {
    parse_nodes_file(text.as_bytes())
}

fn three_nodes() -> Result<Vec<Address>, AddressError> {
    ["a", "b", "c"].into_iter().map(Address::parse).collect()
}

#[test]
fn every_line_ending_keeps_all_nodes() {
    for end in ["\n", "\r\n", "\r", "\u{b}", "\u{c}", "\u{85}"] {
        for bom in ["", "\u{feff}"] {
            let text =
                format!("{bom}# nodes{end}a # one{end}{end}b,\t#two{end}#d{end}{bom}c,{end}");
            assert_eq!(file(&text), three_nodes(), "{text:?}");
            assert_eq!(
                parse_list(&format!("{bom}a{end}b,{end}c{end}")),
                three_nodes(),
                "{end:?}"
            );
        }
    }

    assert_eq!(file("a\r,b\r,c\r\n"), three_nodes());
}

#[test]
fn hosts_beside_a_url_with_settings_are_refused_with_their_meaning() {
    let error = parse_list("rediss://a,b").unwrap_err();
    let meaning = "rediss://a:6379,redis://b:6379".into();
    assert_eq!(error.kind(), &AddressErrorKind::MixedList { meaning });
}

#[test]
fn a_unicode_separator_cannot_hide_nodes_in_a_comment() {
    let error = file("a # one\u{2028}b # two\u{2028}c").unwrap_err();
    assert_eq!(
        error.kind(),
        &AddressErrorKind::ListFormat(ListFormat::UnicodeSeparators)
    );
}

#[test]
fn errors_give_the_line() {
    for end in ["\n", "\r\n", "\r"] {
        let error = file(&["# a", "", "# b", "a", "redis://b:1x"].join(end)).unwrap_err();
        assert_eq!((error.line(), error.entry()), (Some(5), Some(1)));
        let expected =
            "line 5: invalid address `redis://b:***`: the port is not a number from 1 to 65535";
        assert_eq!(error.to_string(), expected);

        let error = parse_list(&["", "a,", "", "b", "c:x"].join(end)).unwrap_err();
        assert_eq!(error.line(), Some(5));
    }

    assert_eq!(parse_list("a,b:x\n").unwrap_err().line(), None);
}

#[test]
fn an_empty_entry_is_not_skipped() {
    let lists = ["a,b,", ",b,c", "a,,c", "a\n\nc"].map(parse_list);
    let files = ["a,,c", "a\n,c", "a,\r,c"].map(file);
    for result in lists.into_iter().chain(files) {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), &AddressErrorKind::Empty);
        assert!(error.to_string().contains("extra comma"), "{error}");
    }

    assert_eq!(
        file("# none\n").unwrap_err().kind(),
        &AddressErrorKind::NoAddresses
    );
}

#[test]
fn other_formats_are_named_without_echoing_them() {
    for (template, name) in [
        (r#"["URL", "URL"]"#, "JSON"),
        ("[\n  \"URL\",\n  \"URL\"\n]", "JSON"),
        ("[URL, URL]", "JSON"),
        (r#"{"password": "hunter2"}"#, "JSON"),
        ("---\nnodes:\n  - URL\n  - URL", "YAML"),
        ("- URL\n- URL", "YAML"),
        ("password: hunter2", "YAML"),
        ("REDLOCK_NODES=URL,URL", ".env"),
        ("export NODES='URL,URL'", ".env"),
        ("nodes = [\"URL\"]", ".env"),
        ("\"URL,URL\"", "quotes"),
        ("URL;URL", "semicolons"),
        ("URL;", "semicolons"),
        ("URL URL", "spaces"),
        ("URL\tURL", "spaces"),
    ] {
        for url in ["redis://h:1", "redis://user:hunter2@h", "h:1"] {
            let text = template.replace("URL", url);
            for result in [file(&text), parse_list(&text)] {
                let message = result.unwrap_err().to_string();
                assert!(
                    message.contains(name) && !message.contains("hunter2"),
                    "{text}: {message}"
                );
            }
        }
    }

    let error = parse_list("a # one\nb").unwrap_err();
    assert_eq!(
        error.kind(),
        &AddressErrorKind::ListFormat(ListFormat::Comments)
    );
    assert_eq!(
        parse_list("[::x],[::1]").unwrap_err().kind(),
        &AddressErrorKind::HostIpv6
    );
}

#[test]
fn r26_an_encoded_or_cut_off_url_gets_its_true_cause_without_the_password() {
    const BASE64: &str = "cmVkaXM6Ly86aHVudGVyMkBkYnh5";

    for (text, cause) in [
        (BASE64, "Base64"),
        ("cmVkaXM6Ly86aHVudGVyMkBkYg==", "Base64"),
        ("redis%3A%2F%2F%3Ahunter2%40h%3A1", "percent-encoded"),
        ("redis://app%3Ahunter2%40h", "percent-encoded"),
        ("redis://app:hunter2", "cut off"),
        ("redis://:hunter2", "cut off"),
        (r"redis://:${hunter2}\n'@h:0", "the port"),
        (r"redis:\\node", "two slashes"),
    ] {
        for result in [file(text), parse_list(text)] {
            let message = result.unwrap_err().to_string();
            assert!(message.contains(cause), "{text}: {message}");
            assert!(
                !message.contains("hunter2") && !message.contains(&BASE64[..12]),
                "{text}: {message}"
            );
        }
    }
}

#[test]
fn r26_a_damaged_url_is_rejected_without_showing_the_password() {
    for text in [
        "op://vault/redis/url",
        "${REDIS_URL}",
        "$REDIS_URL",
        "{{ redis_url }}",
        "redis://:hunter2@h:${PORT}",
        r"redis://:hunter2@h:1\n",
        r"redis://:hunter2@a\nredis://:hunter2@b",
        r"redis:\/\/:hunter2@h",
        "redis://:hunter2@h?db=1&amp;replicas=1",
        "redis://:hunter2@h:1\"",
        "\u{200b}redis://:hunter2@h",
        "redis://:hunter2@h:tcp://10.0.0.1:6379",
        "h:tcp://10.0.0.1:6379",
        "redis://redis://:hunter2@h",
        "redis://:hunter2\n@h",
    ] {
        for result in [file(text), parse_list(text)] {
            let message = result.unwrap_err().to_string();
            assert!(!message.contains("hunter2"), "{text}: {message}");
        }
    }
}

#[test]
fn r26_utf_16_without_a_byte_order_mark_is_rejected_without_showing_the_password() {
    for text in [
        "redis://:QQQ@a\r\n",
        "redis://app:QQQ",
        "unix:///a?password=QQQ",
        "# nodes\r\nredis://:QQQ@a",
    ] {
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(encode).collect();
            let message = parse_nodes_file(&bytes).unwrap_err().to_string();
            assert!(!message.contains('Q'), "{message}");
        }
    }
}

#[test]
fn a_comment_without_a_space_is_named_only_in_a_file() {
    const ADVICE: &str = "put a space before it";

    for text in [
        "redis://a#main",
        "redis://:hunter2@a:1/2#zone 1, don't remove",
        "a:1#ask ops@example.com",
        "unix:///run/a.sock#main",
        "redis+sentinel://a,b,c/locks#main",
        "redis+cluster://a,b,c#main",
    ] {
        let message = file(text).unwrap_err().to_string();
        assert!(
            message.contains(ADVICE) && message.contains("%23"),
            "{message}"
        );
        assert!(!message.contains("hunter2"), "{message}");
        assert!(!parse_list(text).unwrap_err().to_string().contains(ADVICE));
    }

    for text in ["rediss://a#insecure", "redis://:hunter#2@a"] {
        assert!(
            !file(text).unwrap_err().to_string().contains(ADVICE),
            "{text}"
        );
    }
}

#[test]
fn other_encodings_are_named() {
    for text in ["\u{feff}redis://a", "\u{feff}# nodes\r\nredis://a"] {
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(encode).collect();
            assert_eq!(
                parse_nodes_file(&bytes).unwrap_err().kind(),
                &AddressErrorKind::Encoding
            );
        }
    }

    let error = parse_nodes_file(b"a\r\nb # Z\xfcrich\r\n").unwrap_err();
    assert_eq!(
        (error.kind(), error.line()),
        (&AddressErrorKind::Encoding, Some(2))
    );
}

#[test]
fn r26_a_file_error_shows_no_stray_secret() {
    for text in [
        "hunter2!",
        "redis://user:1/hunter2\nx #@h",
        "redis://user:1/hunter2 #x@h",
        "redis://user:1/hunter2\nx@h",
    ] {
        let message = file(text).unwrap_err().to_string();
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[test]
fn r26_a_password_is_not_cut_at_a_comment_sign() {
    let error = file("redis://a\nredis://user:@hunter2 #@h").unwrap_err();
    assert_eq!(
        (error.kind(), error.line()),
        (&AddressErrorKind::CommentAmbiguous, Some(2))
    );

    const PIECES: [&str; 9] = ["", "@", " ", "#", " # ", ",", "/", ":1", "1"];
    let pairs = || {
        PIECES
            .iter()
            .flat_map(|first| PIECES.iter().map(move |second| [*first, *second].concat()))
    };
    for before in pairs() {
        for after in pairs() {
            let text = format!("redis://user:{before}hunter2{after}@h");
            let shown = format!("{:?}", file(&text));
            assert!(!shown.contains("hunter2"), "{text}: {shown}");
        }
    }
}

#[test]
fn ordinary_comments_may_contain_an_at_sign() {
    for (address, comment) in [
        ("redis://:pw@a:1", "# ask ops@example.com first"),
        ("redis://:pw@a:1", "#redis://:old@b:1"),
        ("redis://a:1", "# @alice"),
        ("redis://a", "#@alice"),
    ] {
        assert_eq!(
            file(&format!("#@ops\n{address} {comment}")).unwrap(),
            file(address).unwrap()
        );
    }
}

/// The list grammar of release 0815d71.
fn released_list(text: &str) -> Option<Vec<Address>> {
    text.split(',')
        .map(|entry| Address::parse(entry).ok())
        .collect()
}

/// The file grammar of release 0815d71.
fn released_file(text: &str) -> Option<Vec<Address>> {
    let lines: Vec<_> = text
        .lines()
        .map(|line| split_comment(line).0.trim().trim_end_matches(','))
        .filter(|line| !line.is_empty())
        .collect();
    released_list(&lines.join(","))
}

fn list_text() -> impl Strategy<Value = String> {
    const PIECES: &[&str] = &[
        "a",
        "b,",
        "[::1]",
        "unix:///a;b c=d",
        "redis://:p;\"= \u{2028}w@h",
        ",",
        ",",
        " ",
        "\n",
        "\r\n",
        "\r",
        "\u{c}",
        "\u{2028}",
        " # x, y\n",
    ];
    prop::collection::vec(prop::sample::select(PIECES), 1..8).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn no_list_of_an_earlier_release_gets_another_meaning(text in list_text()) {
        let readings = [(released_list(&text), parse_list(&text)), (released_file(&text), file(&text))];
        for (released, current) in readings {
            let is_ambiguous = matches!(
                current.as_ref().map_err(AddressError::kind),
                Err(AddressErrorKind::MixedList { .. } | AddressErrorKind::BareWord)
            );
            if let Some(nodes) = released && !is_ambiguous {
                prop_assert_eq!(current, Ok(nodes));
            }
        }
    }
}
