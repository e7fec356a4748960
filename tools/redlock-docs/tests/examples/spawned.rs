//! Compiles each async example inside `tokio::spawn`, with closures that borrow the task's state.
//!
//! A doctest does not show that a function's future is `Send`. For example, rustc cannot prove it
//! if such a closure is passed as `impl AsyncFn`.
#![allow(
    dead_code,
    reason = "nothing calls this code, so it is type-checked without code generation"
)]

macro_rules! spawn {
    ($state:ident, $call:expr) => {
        const _: () = {
            #[allow(unused_variables, reason = "not every example takes a closure")]
            fn spawn($state: String) {
                tokio::spawn(async move {
                    let _output = $call.await;
                });
            }
        };
    };
}

fn any<T>() -> T {
    unreachable!()
}

async fn work<T>(_state: &str) -> T {
    any()
}

include!(concat!(env!("OUT_DIR"), "/spawned.rs"));
