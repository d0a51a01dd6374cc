//! The `adguard` plugin, which works with HTTP requests alone.

mod api;
mod rewrite;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "rewrite" => rewrite::converge, verify rewrite::verify;
    }
}
