//! Tracks the state of each step of a level, and finds the steps that can start and the blocks that can end.

use std::collections::BTreeSet;
use std::ops::Range;

use runbook_language::plan::{Runbook, Waits};

/// The state of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepState {
    Waiting,
    Running,
    /// The step has ended, but its block hasn't. Only steps of the same block can start after it.
    EndedInBlock,
    Ended,
}

/// The states of all steps and blocks of a level.
pub(super) struct StepOrder {
    states: Vec<StepState>,
    waits: Vec<Waits>,
    /// The index of each step's block.
    block_of: Vec<Option<usize>>,
    blocks: Vec<BlockState>,
    /// The number of steps at the start of the file that have ended.
    ended_prefix: usize,
    /// The index of the first step that is waiting or running.
    frontier: usize,
    /// The steps with `needs` that haven't started. Only they can overtake another step.
    overtakers: BTreeSet<usize>,
}

struct BlockState {
    steps: Range<usize>,
    /// True if one of its steps has failed.
    has_failed: bool,
    /// True once its end is being handled.
    is_ending: bool,
}

impl StepOrder {
    pub(super) fn new(runbook: &Runbook) -> Self {
        let count = runbook.steps.len();
        let mut block_of = vec![None; count];
        let mut blocks = Vec::new();
        for (index, block) in runbook.blocks.iter().enumerate() {
            block_of[block.first..block.end].fill(Some(index));
            blocks.push(BlockState { steps: block.first..block.end, has_failed: false, is_ending: false });
        }

        Self {
            states: vec![StepState::Waiting; count],
            waits: runbook.waits(),
            block_of,
            blocks,
            ended_prefix: 0,
            frontier: 0,
            overtakers: (0..count).filter(|index| runbook.steps[*index].needs.is_some()).collect(),
        }
    }

    pub(super) fn get(&self, index: usize) -> StepState {
        self.states[index]
    }

    pub(super) fn set(&mut self, index: usize, state: StepState) {
        self.states[index] = state;
        self.overtakers.remove(&index);
    }

    /// Returns up to `most` steps that can start now, in the order of the file.
    pub(super) fn ready(&mut self, most: usize) -> Vec<usize> {
        while self.states.get(self.ended_prefix) == Some(&StepState::Ended) {
            self.ended_prefix += 1;
        }
        while matches!(self.states.get(self.frontier), Some(StepState::Ended | StepState::EndedInBlock)) {
            self.frontier += 1;
        }

        let first = (self.frontier < self.states.len()).then_some(self.frontier);
        let candidates = first.into_iter().chain(self.overtakers.range(self.frontier + 1..).copied());
        candidates.filter(|index| self.is_ready(*index)).take(most).collect()
    }

    fn is_ready(&self, index: usize) -> bool {
        let block = self.block_of[index];
        let has_ended = |&before: &usize| match self.states[before] {
            StepState::Ended => true,
            // A step doesn't wait for the end of its own block.
            StepState::EndedInBlock => block.is_some() && self.block_of[before] == block,
            StepState::Waiting | StepState::Running => false,
        };

        self.states[index] == StepState::Waiting
            && !block.is_some_and(|block| self.blocks[block].has_failed || self.blocks[block].is_ending)
            && match &self.waits[index] {
                Waits::AllAbove => (self.ended_prefix..index).all(|before| has_ended(&before)),
                Waits::For(steps) => steps.iter().all(has_ended),
            }
    }

    /// Notes that a step has ended. If `stops_block` is set, no further step of its block starts.
    pub(super) fn step_ended(&mut self, index: usize, stops_block: bool) {
        self.states[index] = StepState::Ended;
        if let Some(block) = self.block_of[index] {
            self.states[index] = StepState::EndedInBlock;
            self.blocks[block].has_failed |= stops_block;
        }
    }

    /// Returns the blocks whose end must be handled now, each with whether it has failed. `is_stopped` says that no
    /// more steps will start.
    pub(super) fn blocks_to_end(&mut self, is_stopped: bool) -> Vec<(usize, bool)> {
        let mut ending = Vec::new();
        for (index, block) in self.blocks.iter_mut().enumerate().filter(|(_, block)| !block.is_ending) {
            let states = &self.states[block.steps.clone()];
            let is_waiting = states.contains(&StepState::Waiting);
            if !states.contains(&StepState::Running) && (!is_waiting || block.has_failed || is_stopped) {
                block.is_ending = true;
                // A block that was stopped halfway has failed. One that never started has no end to handle.
                if !is_waiting || states.contains(&StepState::EndedInBlock) {
                    ending.push((index, block.has_failed || is_waiting));
                }
            }
        }
        ending
    }

    /// Notes that the end of a block has been handled. Returns its steps that never started, which keep waiting.
    pub(super) fn block_ended(&mut self, index: usize) -> Vec<usize> {
        let steps = self.blocks[index].steps.clone();
        for state in &mut self.states[steps.clone()] {
            if *state == StepState::EndedInBlock {
                *state = StepState::Ended;
            }
        }
        steps.filter(|step| self.states[*step] == StepState::Waiting).collect()
    }
}
