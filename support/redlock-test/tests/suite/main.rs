//! Tests of the fixtures.

mod fixtures;
