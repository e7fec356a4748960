//! Takes a lock with each adapter. `check-crates` builds this program with the oldest dependencies
//! that the published crates allow.
//!
//! Usage: `lowest-versions CERTIFICATE URL...`

use redlock_blocking::transport::Tls;
use std::error::Error;
use std::time::Duration;

const NAME: &str = "lowest-versions";
const TTL: Duration = Duration::from_secs(30);

fn main() -> Result<(), Box<dyn Error>> {
    // `check-crates` supplies a damaged trust store.
    Tls::system()?;

    let mut arguments = std::env::args().skip(1);
    let certificate = arguments.next().ok_or("no certificate")?;
    let tls = Tls::builder().ca_file(certificate).build()?;
    let runtime = tokio::runtime::Runtime::new()?;

    for url in arguments {
        let builder = redlock_blocking::Redlock::builder();
        let blocking = builder.node(&url).tls(tls.clone()).connect()?;
        let guard = blocking.acquire(NAME).lock()?;
        guard.extend(TTL)?;
        assert!(guard.release()?.is_clean());

        runtime.block_on(take_turns(&url, &tls))?;
        println!("all adapters took a lock on {url}");
    }
    Ok(())
}

async fn take_turns(url: &str, tls: &Tls) -> Result<(), Box<dyn Error>> {
    let builder = redlock_tokio::Redlock::builder();
    let first = builder.node(url).tls(tls.clone()).connect().await?;
    let builder = redlock_async_std::Redlock::builder();
    let second = builder.node(url).tls(tls.clone()).connect().await?;

    let guard = first.acquire(NAME).await?;
    guard.extend(TTL).await?;
    let refused = second.try_acquire(NAME).await;
    assert!(refused.is_err_and(|error| error.is_contended()));
    assert!(guard.release().await?.is_clean());

    let guard = second.acquire(NAME).await?;
    guard.extend(TTL).await?;
    assert!(guard.release().await?.is_clean());
    Ok(())
}
