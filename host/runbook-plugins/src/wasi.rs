//! The WASI context of plugins. It has no files, sockets, environment or arguments. The clock and random numbers come
//! from the run.

use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::ChaCha12Rng;
use runbook_traits::plugin::Broker;
use wasmtime_wasi::{HostWallClock, WasiCtx, WasiCtxBuilder};

use crate::output::Output;

/// The maximum number of random bytes that a plugin gets at once.
const MAX_RANDOM: u64 = 1 << 20;

/// Builds the WASI context of one call.
pub(crate) fn context(broker: &Arc<dyn Broker>, output: &Output) -> WasiCtx {
    let seed = broker.seed();
    // Each WASI generator gets its own stream, so that drawing from one doesn't affect another.
    let generator = |stream: u64| {
        let mut generator = ChaCha12Rng::seed_from_u64(seed);
        generator.set_stream(stream);
        generator
    };
    WasiCtxBuilder::new()
        .allow_tcp(false)
        .allow_udp(false)
        .allow_ip_name_lookup(false)
        .stdout(output.clone())
        .stderr(output.clone())
        .secure_random(generator(0))
        .insecure_random(generator(1))
        .insecure_random_seed(u128::from(seed))
        .max_random_size(MAX_RANDOM)
        .wall_clock(RunClock(Arc::clone(broker)))
        .build()
}

/// A clock that shows the time of the last answer, so that a replay sees the same times.
struct RunClock(Arc<dyn Broker>);

impl HostWallClock for RunClock {
    fn resolution(&self) -> Duration {
        Duration::from_millis(1)
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.0.now_ms())
    }
}
