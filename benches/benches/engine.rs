//! Microbenchmarks of the engine: `cargo bench --manifest-path benches/Cargo.toml`.

use criterion::{Criterion, criterion_group, criterion_main};
use redlock_benches::{Dialect, Harness};
use std::time::Duration;

/// Each iteration advances the virtual clock, and a faster machine runs more of them. The held
/// locks must outlast them all.
const HELD_TTL: Duration = Duration::from_hours(1);

fn cycles(criterion: &mut Criterion) {
    for nodes in [3, 5, 9] {
        for dialect in [Dialect::Delifeq, Dialect::Script] {
            let mut harness = Harness::new(nodes, dialect);
            criterion.bench_function(
                &format!("acquire and release, {nodes} nodes, {dialect:?}"),
                |bencher| {
                    bencher.iter(|| {
                        let request = harness.request();
                        harness.cycle(request);
                    });
                },
            );
        }
    }
}

/// Uses push messages because they take the slow path: they are scanned, then decoded.
fn decode(criterion: &mut Criterion) {
    let mut harness = Harness::new(1, Dialect::Delifeq);
    criterion.bench_function("decode a push of an invalidated key", |bencher| {
        bencher
            .iter(|| harness.receive_push(b">2\r\n$10\r\ninvalidate\r\n*1\r\n$8\r\nresource\r\n"));
    });
    criterion.bench_function("decode the same in two pieces", |bencher| {
        bencher.iter(|| {
            harness.receive_push(b">2\r\n$10\r\ninvalid");
            harness.receive_push(b"ate\r\n*1\r\n$8\r\nresource\r\n");
        });
    });
}

fn polls(criterion: &mut Criterion) {
    let mut harness = Harness::new(5, Dialect::Delifeq);
    let mut locks = Vec::new();
    let heap = allocation_counter::measure(|| {
        for _ in 0..10_000 {
            let request = harness.request().ttl(HELD_TTL);
            locks.push(harness.acquire(request));
        }
    });
    println!(
        "{} bytes for a held lock over five nodes",
        heap.bytes_current / 10_000
    );

    criterion.bench_function("empty poll, 10 000 held locks", |bencher| {
        bencher.iter(|| harness.empty_poll())
    });
    criterion.bench_function("acquire and release beside 10 000 held locks", |bencher| {
        bencher.iter(|| {
            let request = harness.request();
            harness.cycle(request);
        });
    });
}

criterion_group!(benches, cycles, decode, polls);
criterion_main!(benches);
