//! Runs the billing service until SIGTERM or Ctrl-C.
//!
//! The nodes come from `REDLOCK_NODES` or `REDLOCK_NODES_FILE`. `LISTEN` overrides the address
//! 127.0.0.1:3000.
#![allow(clippy::print_stdout, reason = "an example")]

use axum_service::{Database, Service};
use redlock_tokio::Redlock;
use std::error::Error;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // With `connect_lazy`, the service also starts while the nodes are down.
    let redlock = Redlock::builder()
        .nodes_from_env()?
        .key_prefix("billing:")
        .connect_lazy()?;

    let address = std::env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:3000".to_owned());
    let listener = TcpListener::bind(address).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    println!("listening on {}", listener.local_addr()?);

    let service = Service::start(redlock, Database::default());
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    let served = axum::serve(listener, service.router())
        .with_graceful_shutdown(stop)
        .await;

    service.shut_down().await;
    Ok(served?)
}
