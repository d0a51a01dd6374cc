//! Reads that wait for a helper shell, and the delivery of their answers.

use std::sync::Arc;

use async_trait::async_trait;
use runbook_model::call::CallError;
use tokio::sync::oneshot;

use crate::protocol::file_query::{self, FileInfo, FileQuery, QueryAnswers};
use crate::protocol::frame::Frame;
use crate::protocol::item::JobItem;
use crate::protocol::output::MachineLabel;

/// Supplies the reads that a shell may send right after a write, without waiting for the write's answer.
#[async_trait]
pub(crate) trait PipelinedReads: Send + Sync {
    /// Takes the reads that are already waiting.
    fn ready(&self) -> Vec<PendingRead>;

    /// Waits for more reads, and takes them. Dropping the future loses none.
    async fn next(&self) -> Vec<PendingRead>;

    /// Returns the machine's label, for errors in the answers.
    fn label(&self) -> &MachineLabel;
}

/// The result of a read: one frame for each of its items.
pub(crate) type ReadResult = Result<Vec<Frame>, CallError>;

/// A read that hasn't been answered yet, with the channel to its caller.
pub(crate) enum PendingRead {
    Query(FileQuery, oneshot::Sender<Result<FileInfo, CallError>>),
    Items(Vec<Arc<JobItem>>, oneshot::Sender<ReadResult>),
}

impl PendingRead {
    /// True if the worker can answer this read without a shell.
    pub(crate) fn is_for_worker(&self) -> bool {
        match self {
            Self::Query(..) => true,
            Self::Items(items, _) => items.iter().all(|item| item.operation("").is_some()),
        }
    }

    pub(crate) fn is_gone(&self) -> bool {
        match self {
            Self::Query(_, answer) => answer.is_closed(),
            Self::Items(_, answer) => answer.is_closed(),
        }
    }

    pub(crate) async fn gone(&mut self) {
        match self {
            Self::Query(_, answer) => answer.closed().await,
            Self::Items(_, answer) => answer.closed().await,
        }
    }

    /// Sends an error to the caller, if the caller is still waiting.
    pub(crate) fn fail(self, error: CallError) {
        match self {
            Self::Query(_, answer) => drop(answer.send(Err(error))),
            Self::Items(_, answer) => drop(answer.send(Err(error))),
        }
    }
}

/// Reads that are sent as a unit: several file queries, or one other read.
pub(crate) struct ReadGroup(pub(crate) Vec<PendingRead>);

impl ReadGroup {
    /// Groups the reads whose callers are still waiting. File queries come first.
    pub(crate) fn of(all: impl Iterator<Item = PendingRead>) -> Vec<Self> {
        let is_shared = |read: &PendingRead| matches!(read, PendingRead::Query(query, _) if !query.alone);
        let (questions, others): (Vec<_>, Vec<_>) = all.filter(|read| !read.is_gone()).partition(is_shared);
        let questions = (!questions.is_empty()).then_some(Self(questions));
        questions.into_iter().chain(others.into_iter().map(|read| Self(vec![read]))).collect()
    }

    pub(crate) fn items(&self) -> Vec<Arc<JobItem>> {
        match self.0.as_slice() {
            [PendingRead::Items(items, _)] => items.clone(),
            waiting => {
                let query = waiting.iter().filter_map(|read| match read {
                    PendingRead::Query(query, _) => Some(query),
                    PendingRead::Items(..) => None,
                });
                vec![Arc::new(file_query::item(query))]
            }
        }
    }

    /// Sends the answers to the callers. Returns the reads that have to be sent again.
    pub(crate) fn answer(self, label: &MachineLabel, frames: Vec<Frame>) -> Vec<PendingRead> {
        let mut reads = self.0;
        if let [PendingRead::Items(..)] = reads.as_slice()
            && let Some(PendingRead::Items(_, answer)) = reads.pop()
        {
            drop(answer.send(Ok(frames)));
            return Vec::new();
        }

        let mut answers = match frames.into_iter().next().map(|frame| QueryAnswers::of(label, frame)) {
            Some(Ok(answers)) => answers,
            Some(Err(error)) => {
                reads.into_iter().for_each(|read| read.fail(error.clone()));
                return Vec::new();
            }
            None => return reads,
        };

        let mut again = Vec::new();
        let shared = reads.len() > 1;
        for read in reads {
            let PendingRead::Query(mut query, answer) = read else { continue };
            match answers.next(label, &query) {
                Ok(found) => drop(answer.send(found)),
                // From here on, the answers can't be told apart. Each query is sent again on its own.
                Err(_) if shared => {
                    query.alone = true;
                    again.push(PendingRead::Query(query, answer));
                }
                Err(error) => drop(answer.send(Err(error))),
            }
        }
        again
    }
}
