//! The actions of a drill, in which one machine disappears while another one watches the cluster.

pub(crate) mod check;
pub(crate) mod report;
pub(crate) mod start;

use runbook_sdk::prelude::*;

const WATCH: &str = include_str!("../scripts/watch.sh");

/// The `with` of `drill-check` and `drill-watch`.
#[derive(Input)]
pub(crate) struct Drill {
    /// A folder that doesn't exist yet, for the measurements.
    folder: TargetPath,
    /// The IP address of the node that disappears.
    #[input(pattern = "^[0-9a-fA-F.:]+$")]
    address: String,
    /// How long it's away, in seconds. At least 10.
    seconds: u64,
    /// The URLs of services to watch.
    #[input(default)]
    services: Vec<String>,
}

impl Drill {
    /// Returns the standard input of `watch.sh`.
    fn input(&self) -> Result<String> {
        if self.seconds < 10 {
            invalid!("seconds: a drill takes at least 10, or it can't be measured");
        }
        if let Some(url) = self.services.iter().find(|url| url.is_empty() || url.contains(char::is_whitespace)) {
            invalid!("services: {url:?} isn't a URL");
        }
        Ok(format!("{}\n{}\n{}\n", self.address, self.seconds, self.services.join("\n")))
    }
}
