//! Encodes commands and decodes replies. This layer knows nothing about quorums or time.
//!
//! [`command`] encodes, [`decode`] splits the stream into replies, and [`answer`], [`push`] and
//! [`handshake`] interpret them. `redis-protocol` parses RESP after [`frame`] has checked the size
//! limits (R21).

pub mod answer;
pub mod batch;
pub mod cluster;
pub mod command;
pub mod decode;
pub(crate) mod error;
pub mod frame;
pub(crate) mod greeting;
pub mod handshake;
pub mod push;
pub mod reply;
pub mod script;
pub(crate) mod violation;

#[cfg(test)]
mod hostile_tests;
#[cfg(test)]
mod recorded_tests;
