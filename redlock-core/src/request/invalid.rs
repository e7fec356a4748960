//! Arguments that make no sense.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;

use crate::text::Escaped;

/// An argument that makes no sense; nothing was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum InvalidArgument {
    /// A resource without a name.
    EmptyResource,
    /// A resource that has the name of another one's fence counter, in a fenced request.
    FenceCounter { resource: Bytes },
    /// A lock that would have to end before its first ttl does.
    MaxHoldBelowTtl { max_hold: Duration, ttl: Duration },
    /// More is to be left of the lock when its caller is told than its ttl is good for.
    MinValidityAboveTtl { min_validity: Duration, validity: Duration },
    /// An attempt limit of zero.
    NoAttempts,
    /// No resource at all.
    NoResources,
    /// What a lock is to be adopted by is no token of a detached one.
    NoToken,
    /// The same resource twice in one request.
    RepeatedResource { resource: Bytes },
    /// A name that is too long for a key, in bytes with the key prefix.
    ResourceTooLong { len: usize, most: usize },
    /// More resources in one request than a server should be held up for.
    TooManyResources { most: usize },
    /// A ttl of more than a year.
    TtlTooLong { ttl: Duration, most: Duration },
    /// A ttl of which nothing is left after the drift.
    TtlTooShort { ttl: Duration, least: Duration },
}

impl fmt::Display for InvalidArgument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EmptyResource => f.write_str("the resource name must not be empty"),
            Self::FenceCounter { resource } => write!(
                f,
                "{} is the fence counter key of another resource in this request; use another name",
                Shown(resource)
            ),
            Self::MaxHoldBelowTtl { max_hold, ttl } => write!(
                f,
                "max_hold ({max_hold:?}) is shorter than the TTL ({ttl:?}); increase max_hold, reduce \
                 the TTL or disable renewal"
            ),
            Self::MinValidityAboveTtl { min_validity, validity } => write!(
                f,
                "min_validity ({min_validity:?}) must be less than the TTL minus drift ({validity:?}); \
                 increase the TTL"
            ),
            Self::NoAttempts => f.write_str("attempts must be at least 1; omit it for no limit"),
            Self::NoResources => f.write_str("no resources given; at least one is required"),
            Self::NoToken => {
                f.write_str("invalid transfer token; pass the complete string that `detach` returned")
            }
            Self::RepeatedResource { resource } => {
                write!(f, "resource {} is listed twice; remove the duplicate", Shown(resource))
            }
            Self::ResourceTooLong { len, most } => {
                write!(
                    f,
                    "the resource name is {len} bytes long including the key prefix; the maximum is \
                     {most}, so use a shorter name or a hash"
                )
            }
            Self::TooManyResources { most } => {
                write!(
                    f,
                    "more than {most} resources in one request; use fewer, or one lock that covers them \
                     all"
                )
            }
            Self::TtlTooLong { ttl, most } => {
                write!(
                    f,
                    "a TTL of {ttl:?} exceeds the maximum of {} days; use a shorter TTL and renew the lock",
                    most.as_secs() / 86_400
                )
            }
            Self::TtlTooShort { ttl, least } => {
                write!(
                    f,
                    "a TTL of {ttl:?} leaves no validity after clock drift; the minimum is {least:?}, \
                     and several seconds is typical"
                )
            }
        }
    }
}

impl core::error::Error for InvalidArgument {}

/// The name of a lock in an error: its resources, escaped, joined by commas.
pub fn resource_text(keys: &[Bytes]) -> String {
    let mut text = String::new();
    for key in keys {
        if !text.is_empty() {
            text.push_str(", ");
        }
        text.push_str(&format!("{}", Shown(key)));
    }
    text
}

/// A resource in a text: in backticks, escaped where it is not printable, shortened where it is long.
pub(crate) struct Shown<'a>(pub(crate) &'a [u8]);

impl Shown<'_> {
    /// Names are shorter, and a line of a log stays readable.
    const MOST: usize = 80;
}

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not within a letter, where it is text.
        let within = |end: &usize| self.0.get(*end).is_some_and(|byte| byte & 0b1100_0000 == 0b1000_0000);
        let end = (Self::MOST - 3..=Self::MOST).rev().find(|end| !within(end)).unwrap_or(Self::MOST);
        let head = self.0.get(..end).unwrap_or(self.0);
        f.write_str("`")?;
        // Doubling backslashes distinguishes a literal `\n` from an escaped newline.
        for part in head.split_inclusive(|byte| *byte == b'\\') {
            write!(f, "{}{}", Escaped(part), if part.ends_with(b"\\") { "\\" } else { "" })?;
        }
        f.write_str("`")?;
        if head.len() < self.0.len() {
            write!(f, "… ({} bytes)", self.0.len())?;
        }
        Ok(())
    }
}

impl fmt::Debug for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
