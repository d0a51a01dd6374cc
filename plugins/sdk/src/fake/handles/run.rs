//! Fakes `runbook:plugin/run`: messages, the clock, baselines and receipts.

use super::Result;
use crate::bindings::runbook::base::types::CallError;
use crate::bindings::runbook::files::trees;
use crate::bindings::runbook::plugin::run::Level;
use crate::fake::play::with;

pub(crate) fn log(_: Level, message: &str) {
    with(|play| play.messages.push(message.to_owned()));
}

pub(crate) fn progress(_: &str, _: u64, _: Option<u64>, _: &str) {}

/// Advances the fake clock without waiting.
pub(crate) fn pause(milliseconds: u32) -> Result<()> {
    with(|play| {
        if play.planning {
            return Err(CallError::Unknown("what is waited for has only been planned".to_owned()));
        }
        play.world.now_ms += u64::from(milliseconds);
        Ok(())
    })
}

pub(crate) fn now_ms() -> u64 {
    with(|play| play.world.now_ms)
}

pub(crate) fn baseline(key: &str, value: &str) -> Result<String> {
    with(|play| {
        let known = play.world.baselines.iter().find(|(known, _)| known == key).map(|(_, value)| value.clone());
        Ok(known.unwrap_or_else(|| {
            play.world.baselines.push((key.to_owned(), value.to_owned()));
            value.to_owned()
        }))
    })
}

pub(crate) fn receipt(kind: &str, subject: &str, _: &trees::Source, _: u64) -> Result<()> {
    with(|play| play.messages.push(format!("receipt {kind} {subject}")));
    Ok(())
}

pub(crate) fn receipt_of(kind: &str, subject: &str, _: &trees::Source, made: &str, known_by: &str) -> Result<()> {
    with(|play| play.messages.push(format!("receipt {kind} {subject} of {made}, {known_by}")));
    Ok(())
}

pub(crate) fn by_hand(instructions: &str) -> Result<()> {
    with(|play| play.messages.push(format!("to be done by hand: {instructions}")));
    Ok(())
}
