//! What is wrong with a configuration, and what to do about it.

use alloc::string::String;
use core::fmt;

use crate::address::AddressError;
use crate::request::InvalidArgument;

/// A configuration that cannot be used. Nothing was sent.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum ConfigError {
    /// An address that cannot be used; it says which one ([`AddressError::entry`]).
    Address(AddressError),
    /// A default ttl that no acquire could use.
    DefaultTtl(InvalidArgument),
    /// Two addresses of one server, as they were given: it would vote twice.
    DuplicateNode { first: String, second: String },
    /// No nodes.
    NoNodes,
    /// Anything else with which nothing would work: what, and what to give instead.
    Setting(String),
}

/// The text, as `main` prints it.
impl fmt::Debug for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(error) => error.fmt(f),
            Self::DefaultTtl(error) => write!(f, "invalid default_ttl: {error}"),
            Self::DuplicateNode { first, second } => write!(
                f,
                "{first} and {second} are the same server, which would vote twice; use a separate server \
                 for each node (a different user, database or scheme is not enough)"
            ),
            Self::NoNodes => {
                f.write_str("no nodes configured; add at least one address, such as redis://localhost:6379")
            }
            Self::Setting(text) => f.write_str(text),
        }
    }
}

// The texts above hold those of the errors inside, so that `source` would say them twice.
impl core::error::Error for ConfigError {}
