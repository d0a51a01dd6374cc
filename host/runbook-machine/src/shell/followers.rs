//! Sends pipelined reads right after a job, and receives their answers once the job has ended.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use tokio_util::sync::CancellationToken;

use crate::protocol::frame::{FrameParser, FrameSpec};
use crate::protocol::item::JobItem;
use crate::protocol::output::MachineLabel;
use crate::protocol::quote::nonce;
use crate::shell::exchange::Exchange;
use crate::shell::reads::{PendingRead, ReadGroup};
use crate::shell::stop::StopReason;
use crate::shell::{Shell, chunks, encode_for_worker};

/// The reads that were sent after a job, without waiting for its answer.
#[derive(Default)]
pub(super) struct Followers {
    pub(super) parts: Vec<(ReadGroup, usize)>,
    pub(super) items: Vec<Arc<JobItem>>,
    pub(super) specs: Vec<FrameSpec>,
    /// The text that still has to be sent.
    pub(super) unsent: VecDeque<Vec<u8>>,
    /// The bytes of their answers that have already arrived on each stream.
    pub(super) received: [Vec<u8>; 2],
}

impl Followers {
    /// Adds a group of reads, and returns the text to send for it.
    fn add(&mut self, part: ReadGroup, has_write_code: &mut bool) -> VecDeque<Vec<u8>> {
        let items = part.items();
        let mut text = Vec::new();
        self.parts.push((part, items.len()));
        for item in items {
            let (nonce, follow, output_limit) = (nonce(), item.follow.clone(), item.output_limit);
            text.extend(encode_for_worker(&item, &nonce, has_write_code).unwrap_or_default());
            self.specs.push(FrameSpec { nonce, follow, output_limit, pass_on: false });
            self.items.push(item);
        }
        chunks(&text)
    }
}

impl Shell {
    /// Registers reads as pipelined after the current job, and returns the text to send for them.
    pub(super) fn followed_by(&mut self, waiting: Vec<PendingRead>, frames: &mut FrameParser) -> Vec<Vec<u8>> {
        let parts = ReadGroup::of(waiting.into_iter());
        frames.is_followed |= !parts.is_empty();
        let Self { followers, has_write_code, .. } = self;
        parts.into_iter().flat_map(|part| followers.add(part, has_write_code)).collect()
    }

    /// True if the reads that were pipelined after the last job still await their answers.
    pub(crate) fn is_followed(&self) -> bool {
        !self.followers.parts.is_empty()
    }

    /// Receives the answers to the pipelined reads, and sends them to the callers. Returns the shell if it can be used
    /// again. A caller that gets no answer repeats its read when it needs it.
    pub(crate) async fn answer(mut self, label: &MachineLabel, deadline: Instant) -> Option<Self> {
        let Followers { parts, items, specs, unsent, received } = std::mem::take(&mut self.followers);
        let mut frames = FrameParser::new(specs);
        // These reads aren't cancelled. They end soon, and then the shell can be used again.
        let never = CancellationToken::new();
        let mut result =
            (0..).zip(&received).try_for_each(|(which, bytes)| frames.push(which, bytes)).map_err(StopReason::Frame);

        if result.is_ok() {
            let exchange = Exchange {
                items: &items,
                deadline,
                cancel: &never,
                abandoned: &never,
                feed: None,
                part: None,
                letter: None,
                sink: None,
                pipelining: None,
            };
            result = self.exchange(exchange, unsent, &mut frames).await;
        }

        if let Err(stop) = result {
            let error = self.stop_job(stop, &items, &frames, Vec::new()).await;
            tracing::debug!(%error, "what was asked behind a change has no answer");
            return None;
        }

        let mut frames = frames.into_frames().into_iter();
        for (part, count) in parts {
            drop(part.answer(label, frames.by_ref().take(count).collect()));
        }
        Some(self)
    }
}
