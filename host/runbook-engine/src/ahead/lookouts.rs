//! The looks ahead that are at work.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use crate::ahead::{Foresight, Moment};
use crate::shared::lock;

/// Looks ahead at once: each is an instance of a plugin, of some 100 KiB.
const AT_ONCE: usize = 64;

/// The looks ahead of one level, which run beside its steps.
#[derive(Default)]
pub(crate) struct Lookouts<'run> {
    /// Those that have not ended.
    count: Arc<AtomicUsize>,
    begun: Mutex<Vec<BoxFuture<'run, ()>>>,
    /// For each host, the first step that was not looked at, and when that was so.
    reached: Mutex<HashMap<Option<String>, (Moment, usize)>>,
}

impl<'run> Lookouts<'run> {
    pub(crate) fn add(&self, look: impl Future<Output = ()> + Send + 'run) {
        let count = Arc::clone(&self.count);
        count.fetch_add(1, Ordering::Relaxed);
        lock(&self.begun).push(Box::pin(async move {
            look.await;
            count.fetch_sub(1, Ordering::Relaxed);
        }));
    }

    /// Whether as many are at work as there may be.
    pub(crate) fn is_full(&self) -> bool {
        self.count.load(Ordering::Relaxed) >= AT_ONCE
    }

    /// The first step from `from` on that was not looked at for this host since the last change.
    pub(crate) fn first(&self, foresight: &Foresight, host: Option<&str>, from: usize) -> usize {
        let reached = lock(&self.reached);
        let known = reached.get(&host.map(str::to_owned)).filter(|(at, _)| *at == foresight.now());
        known.map_or(from, |(_, next)| from.max(*next))
    }

    /// All steps before `next` were looked at for this host.
    pub(crate) fn reach(&self, foresight: &Foresight, host: Option<&str>, next: usize) {
        lock(&self.reached).insert(host.map(str::to_owned), (foresight.now(), next));
    }

    /// Runs what was begun. Never ends.
    pub(crate) async fn run(&self, looking: &mut FuturesUnordered<BoxFuture<'run, ()>>) {
        poll_fn(|context| {
            loop {
                looking.extend(lock(&self.begun).drain(..));
                match looking.poll_next_unpin(context) {
                    Poll::Ready(Some(())) => {}
                    Poll::Ready(None) | Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await
    }
}
