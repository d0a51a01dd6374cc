//! The actions that judge a group of machines as one cluster, before and after it's changed.

mod facts;
pub(crate) mod prove;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
