//! The example of `docs/alternatives.md`.

use crate::fixtures::{MINUTE, SECOND, work_for};
use redlock_sim::{Memory, MemoryNodes};

example!("alternatives", "import");

tokio::task_local! {
    static NODES: MemoryNodes;
}

/// `build.rs` makes the example call this in place of its builder.
fn simulated_builder() -> redlock_tokio::Builder {
    NODES.get().builder()
}

#[tokio::test(start_paused = true)]
async fn the_replacement_for_rslock_waits_for_a_server_that_starts_late() {
    let (_, nodes): (Redlock, _) = redlock_sim::simulated(1);
    nodes.kill(0);
    let start = tokio::time::Instant::now();
    let program = NODES.scope(nodes.clone(), async {
        import(&connect()?, work_for(SECOND, Ok(()))).await
    });
    let server = async {
        tokio::time::sleep(MINUTE).await;
        nodes.revive(0, Memory::Keep);
    };

    let (result, ()) = tokio::join!(program, server);

    result.unwrap();
    assert!(start.elapsed() > MINUTE);
}
