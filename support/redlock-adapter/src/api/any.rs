//! Acquires the first available lock out of several.

use super::handle::Handle;
use super::pending::Acquiring;
use crate::hub::{Driver, Hub};
use alloc::vec::Vec;
use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use redlock_core::internals::resource_text;
use redlock_core::{AcquireError, AcquireErrorKind, AcquireRequest, Instant, InvalidArgument};

/// Future that acquires the first available of several resources.
///
/// It first tries the resources one at a time, so that it does not occupy locks it does not need. It then
/// waits for all of them concurrently and releases any extra grant. If the wait expires during the first
/// pass, the remaining resources are tried concurrently.
///
/// Dropping the future cancels it and releases any granted lock.
#[must_use = "the operation is cancelled when dropped"]
pub struct AcquiringAny<D: Driver> {
    hub: Hub<D>,
    request: AcquireRequest,
    start: Instant,
    /// Number of resources tried so far.
    tried: usize,
    asking: Vec<Acquiring<D>>,
}

impl<D: Driver> AcquiringAny<D> {
    pub(crate) fn new(hub: &Hub<D>, request: &AcquireRequest) -> Self {
        let (hub, request, start) = (hub.clone(), request.clone(), hub.shared().now());
        Self { hub, request, start, tried: 0, asking: Vec::new() }
    }

    /// Sends the first request now instead of on the first poll.
    pub fn started(mut self) -> Self {
        if self.tried == 0 {
            self.ask();
        }
        self
    }

    /// Tries the next resource, or waits for all once each was tried. Returns `false` if nothing is left.
    fn ask(&mut self) -> bool {
        let resources = self.request.resources();
        let ask = |resource: &bytes::Bytes, wait| {
            self.hub.acquire(&self.request.clone().for_resource(resource.clone()).wait(wait))
        };
        let wait = self.request.named_wait().unwrap_or_else(|| self.hub.shared().config().default_wait());
        let passed = self.hub.shared().now().saturating_duration_since(self.start);
        let left = if wait == Duration::MAX { wait } else { wait.saturating_sub(passed) };
        // The caller must get a result within one node timeout of the end of the wait (R10).
        let ttl = self.request.named_ttl().unwrap_or_else(|| self.hub.shared().config().default_ttl());
        let is_late = passed.saturating_sub(wait) > self.hub.shared().config().node_timeout_for(ttl) / 4;
        self.asking = match resources.get(self.tried) {
            Some(_) if is_late => {
                let rest = resources.iter().skip(self.tried);
                self.tried = resources.len();
                rest.map(|resource| ask(resource, Duration::ZERO)).collect()
            }
            Some(resource) => [ask(resource, Duration::ZERO)].into(),
            None if self.tried == 0 => {
                let kind = AcquireErrorKind::Invalid(InvalidArgument::NoResources);
                [Acquiring::failed(&self.hub, &self.request, kind)].into()
            }
            None if self.tried > resources.len() || left.is_zero() => return false,
            None => resources.iter().map(|resource| ask(resource, left)).collect(),
        };
        self.tried += 1;
        true
    }
}

impl<D: Driver> Future for AcquiringAny<D> {
    type Output = Result<Handle<D>, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut last = AcquireError::new(
            AcquireErrorKind::Invalid(InvalidArgument::NoResources),
            resource_text(self.request.resources()),
        );
        loop {
            let mut index = 0;
            while let Some(acquiring) = self.asking.get_mut(index) {
                match Pin::new(acquiring).poll(cx) {
                    Poll::Ready(Ok(handle)) => {
                        // Dropping the other acquires releases their grants.
                        self.asking.clear();
                        return Poll::Ready(Ok(handle));
                    }
                    Poll::Ready(Err(error)) => {
                        let resource = core::mem::take(&mut last.resource);
                        last = error;
                        last.resource = resource;
                        drop(self.asking.remove(index));
                    }
                    Poll::Pending => index += 1,
                }
            }
            if !self.asking.is_empty() {
                return Poll::Pending;
            }
            if !self.ask() {
                return Poll::Ready(Err(last));
            }
        }
    }
}

impl<D: Driver> fmt::Debug for AcquiringAny<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcquiringAny").field("request", &self.request).finish_non_exhaustive()
    }
}
