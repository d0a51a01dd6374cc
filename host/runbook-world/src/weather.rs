//! Simulates the losses and delays of the network. The same seed gives the same sequence.

use std::time::Duration;

/// A network that loses calls.
#[derive(Debug, Clone, Default)]
pub struct Weather {
    seed: u64,
    /// The percentage of calls that are lost, half of them before they arrive and half after.
    losses: u64,
    /// True if reads are lost too.
    lose_reads: bool,
    /// The duration of calls.
    pace: Pace,
}

/// The duration of simulated calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Pace {
    /// Calls take no time.
    #[default]
    None,
    /// Calls take up to a few seconds. A lost connection may stay silent, and a write that outlives its connection may
    /// run for hours.
    Swift,
    /// Like `Swift`, but one call in fifty takes hours, and API servers have outages of several minutes.
    Slow,
}

/// The result of sending a call over the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    Arrives,
    /// The request is lost.
    Lost,
    /// The request arrives, but the response is lost.
    ResponseLost,
    /// The request arrives, the connection is lost, and the write keeps running for this long.
    KeepsRunning(Duration),
}

/// The network's behaviour for one call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Transit {
    pub(crate) delivery: Delivery,
    /// The time until the call arrives.
    pub(crate) takes: Duration,
    /// True if a lost connection goes silent instead of being reset.
    pub(crate) silent: bool,
}

impl Weather {
    /// Creates a network that loses `losses` percent of the writes: half as requests, and half as responses. Reads are
    /// only lost if `lose_reads` is set.
    pub fn new(seed: u64, losses: u64, lose_reads: bool) -> Self {
        Self { seed, losses, lose_reads, pace: Pace::None }
    }

    /// Sets the duration of calls.
    pub fn at_a_pace(self, pace: Pace) -> Self {
        Self { pace, ..self }
    }

    /// Returns the next random number below `end`. It uses SplitMix64, written out so that a seed gives the same
    /// sequence with every version of every dependency.
    pub fn below(&mut self, end: u64) -> u64 {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.seed;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % end
    }

    fn delivery(&mut self) -> Delivery {
        match self.below(200) {
            n if n < self.losses => Delivery::Lost,
            n if n < 2 * self.losses && self.pace != Pace::None && self.below(2) == 0 => {
                Delivery::KeepsRunning(self.hours())
            }
            n if n < 2 * self.losses => Delivery::ResponseLost,
            _ => Delivery::Arrives,
        }
    }

    /// Returns a random duration of up to three hours, which exceeds the timeout of most steps.
    fn hours(&mut self) -> Duration {
        Duration::from_millis(self.below(3 * 60 * 60 * 1000))
    }

    pub(crate) fn for_write(&mut self) -> Transit {
        let delivery = self.delivery();
        let takes = match self.pace {
            Pace::None => Duration::ZERO,
            Pace::Swift | Pace::Slow => Duration::from_millis(self.below(2000)),
        };
        let takes = if self.pace == Pace::Slow && self.below(50) == 0 { self.hours() } else { takes };
        Transit { delivery, takes, silent: self.pace != Pace::None && self.below(2) == 0 }
    }

    pub(crate) fn for_read(&mut self) -> Transit {
        let (losses, pace) = (self.losses, self.pace);
        if !self.lose_reads {
            self.losses = 0;
            // A response that comes too late would make the read fail too.
            self.pace = if pace == Pace::Slow { Pace::Swift } else { pace };
        }
        let transit = self.for_write();
        (self.losses, self.pace) = (losses, pace);
        transit
    }

    /// Decides whether an API server's outage starts now, and returns its HTTP status and duration.
    pub(crate) fn outage(&mut self) -> Option<(u16, Duration)> {
        if self.pace != Pace::Slow || !self.lose_reads || self.below(60) > 0 {
            return None;
        }
        let code = [429, 500, 503][usize::try_from(self.below(3)).unwrap_or_default()];
        Some((code, Duration::from_millis(self.below(20 * 60 * 1000))))
    }
}
