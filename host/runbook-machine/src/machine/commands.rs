//! Runs the commands and pipelines that plugins request.

use std::sync::Arc;

use async_trait::async_trait;
use runbook_model::call::{Brief, CallError, Command, Input, Output, SourceRef};
use runbook_traits::backend::CallContext;

use crate::machine::Machine;
use crate::protocol::item::{JobItem, output_limit};
use crate::protocol::mark_spec::MarkSpec;
use crate::protocol::prepare::inline;
use crate::protocol::quote::describe;
use crate::protocol::secrets::{materialise_bytes, materialise_text};
use crate::shell::job::{Feed, feed_from_bytes};
use crate::shell::mounts;
use crate::shell::pool::Lane;

/// Opens the source files of copies, on whichever machine they are.
#[async_trait]
pub(crate) trait SourceOpener: Send + Sync {
    /// Streams the content of a source. The stream fails if the content no longer has the size and hash in `source`.
    async fn feed(&self, source: &SourceRef, ctx: &CallContext) -> Result<Feed, CallError>;
}

impl Machine {
    /// Runs read-only commands in as few round trips as their users and inputs allow. Usually that is one.
    pub(crate) async fn observe(
        self: &Arc<Self>,
        commands: &[Command],
        sources: &dyn SourceOpener,
        ctx: &CallContext,
    ) -> Result<Vec<Output>, CallError> {
        let mut outputs = Vec::new();
        let mut rest = commands;
        while let Some(first) = rest.first() {
            if needs_streaming(first, ctx)? {
                outputs.push(self.run_pipeline(std::slice::from_ref(first), Lane::Read, None, sources, ctx).await?);
                rest = &rest[1..];
                continue;
            }
            let run_as = self.run_as(first);
            let mut count = 1;
            while let Some(next) = rest.get(count) {
                if self.run_as(next) != run_as || needs_streaming(next, ctx)? {
                    break;
                }
                count += 1;
            }
            let (batch, later) = rest.split_at(count);
            rest = later;
            let items = || batch.iter().map(|c| JobItem::commands(std::slice::from_ref(c), ctx, false)).collect();
            let frames = self.run(run_as, Lane::Read, items, ctx, &[]).await?;
            for (command, frame) in batch.iter().zip(frames) {
                outputs.push(self.label.output(&describe(command.shown()), frame)?);
            }
        }
        Ok(outputs)
    }

    /// True if a read-only command exits with code 0. Its output is ignored.
    pub(crate) async fn succeeds(
        self: &Arc<Self>,
        command: &Command,
        sources: &dyn SourceOpener,
        ctx: &CallContext,
    ) -> Result<bool, CallError> {
        let command = Command { brief: Brief(true), ..command.clone() };
        Ok(self.run_pipeline(&[command], Lane::Read, None, sources, ctx).await?.exit.success())
    }

    /// Runs one command, or several that are joined by pipes.
    pub(crate) async fn run_pipeline(
        self: &Arc<Self>,
        pipeline: &[Command],
        lane: Lane,
        marked: Option<&MarkSpec>,
        sources: &dyn SourceOpener,
        ctx: &CallContext,
    ) -> Result<Output, CallError> {
        let first = pipeline.first().ok_or_else(|| CallError::Invalid("a pipeline of no commands".to_owned()))?;
        if pipeline.iter().any(|command| command.privileged != first.privileged) {
            return Err(CallError::Invalid(
                "the commands of a pipeline run as one user: all privileged, or none".to_owned(),
            ));
        }

        let fed = needs_streaming(first, ctx)?;
        let output_limit = output_limit(pipeline, lane == Lane::Write);
        let make = || {
            Ok::<_, CallError>(JobItem {
                marked: marked.cloned(),
                output_limit,
                ..JobItem::commands(pipeline, ctx, fed)?
            })
        };

        let what = make()?.what;
        let frames = if fed {
            let feed = match &first.stdin {
                Input::CopyOf(source) => sources.feed(source, ctx).await?,
                Input::Text(text) => feed_from_bytes(materialise_text(text, &ctx.secrets)?),
                Input::Bytes(bytes) => feed_from_bytes(materialise_bytes(&bytes.0, &ctx.secrets)),
                Input::None => feed_from_bytes(Vec::new()),
            };
            self.run_with_input(self.run_as(first), make()?, feed, ctx, &[], lane).await.map(|frame| vec![frame])
        } else {
            // Any change may mount something.
            let listing = || (lane == Lane::Write).then(|| mounts::listing(&self.options.boot_id_file));
            let items = || Ok([make()?].into_iter().chain(listing()).collect());
            self.run(self.run_as(first), lane, items, ctx, &[]).await
        };
        if lane == Lane::Write {
            self.update_mounts(frames.as_ref().ok().and_then(|all| all.get(1))).await;
        }
        self.label.output(&what, frames?.into_iter().next().ok_or_else(|| self.lost())?)
    }
}

/// True if a command's standard input has to be streamed, because it is too large or unfit for embedding in the shell
/// text.
fn needs_streaming(command: &Command, ctx: &CallContext) -> Result<bool, CallError> {
    Ok(match &command.stdin {
        Input::None => false,
        Input::Text(text) => !inline(&materialise_text(text, &ctx.secrets)?),
        Input::Bytes(_) | Input::CopyOf(_) => true,
    })
}
