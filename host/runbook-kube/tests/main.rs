//! The tests with a fake API server.

mod exec;
mod fake;
mod lease;
mod proxies;
mod support;
