//! A plugin of the program that is called often gets the memories of earlier calls, and must not notice.

use std::time::{Duration, Instant};

use runbook_plugins::{Host, Options, Own};
use runbook_traits::plugin::PluginError;
use tokio::task::JoinSet;

use crate::broker::FakeRoad;
use crate::support::{SOON, cache, call, limits, probe, results};

/// More than the calls before a plugin gets slots, and more than there are slots.
const MANY: usize = 200;

/// A host whose own plugin the probe is, after many calls.
async fn busy_host() -> Host {
    let host = Host::new(Options { cache_dir: Some(cache()), limits: limits(), ..Options::default() }).unwrap();
    let deflated = miniz_oxide::deflate::compress_to_vec(probe(), 1).leak();
    let sha256 = runbook_packs::read(probe()).unwrap().sha256.leak();
    host.load_own("probe", Own { outline: probe(), deflated, size: probe().len(), sha256 }).unwrap();
    host.prepare("probe").await.unwrap();
    assert_calls_start_clean(&host).await;
    host
}

async fn assert_calls_start_clean(host: &Host) {
    for _ in 0..MANY {
        let outputs = host.plugins().converge(call("misbehave", "leftovers", FakeRoad::new().into_arc(), SOON)).await;
        assert_eq!(results(&outputs.unwrap()), ["static 7", "dirty 0"]);
    }
}

#[tokio::test]
async fn nothing_is_left_of_earlier_calls_however_they_ended() {
    let host = busy_host().await;
    let end = async |how| host.plugins().converge(call("misbehave", how, FakeRoad::new().into_arc(), SOON)).await;
    assert!(matches!(end("memory").await, Err(PluginError::Limit { limit }) if limit.ends_with("64 MiB is the most")));
    assert!(matches!(end("panic").await, Err(PluginError::Crashed { message }) if message.contains("it was in:")));
    assert!(matches!(end("recurse").await, Err(PluginError::Crashed { .. })));
    assert_calls_start_clean(&host).await;
}

#[tokio::test]
async fn no_call_waits_for_a_slot() {
    let host = busy_host().await;
    let (silent, mut waiting) = (FakeRoad::with(|_| None).into_arc(), JoinSet::new());
    for _ in 0..MANY {
        let (plugins, call) = (host.plugins(), call("fail", "", silent.clone(), SOON));
        waiting.spawn(async move { plugins.converge(call).await });
    }
    let deadline = Instant::now() + SOON;
    while silent.requests().len() < MANY {
        assert!(Instant::now() < deadline, "only {} have started", silent.requests().len());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_calls_start_clean(&host).await;
    // Slots of guests that are dropped in the middle of a call are taken again at once.
    drop(waiting);
    assert_calls_start_clean(&host).await;
}

#[tokio::test]
async fn one_that_only_computes_on_the_callers_thread_lets_others_run_and_is_ended() {
    let host = busy_host().await;
    let plugins = host.plugins();
    let misbehave = |how, time| plugins.converge(call("misbehave", how, FakeRoad::new().into_arc(), time));
    tokio::select! {
        biased;
        ended = misbehave("loop", SOON) => panic!("{ended:?}"),
        other = misbehave("leftovers", SOON) => assert_eq!(results(&other.unwrap()), ["static 7", "dirty 0"]),
    }
    let ended = misbehave("loop", Duration::from_millis(100)).await;
    assert!(matches!(&ended, Err(PluginError::Limit { limit }) if limit.starts_with("time")), "{ended:?}");
}
