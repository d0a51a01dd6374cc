//! The `nodes` plugin: tells whether a Kubernetes cluster can do without a node, and measures what happens then.
//!
//! It knows MicroK8s, k3s and kubeadm. `plugin.toml` says what each action may touch.

mod check;
mod drill;
mod lock;
mod patience;
mod prove;
mod survey;
#[cfg(test)]
mod tests;
mod voters;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "check" => check::converge;
        "lock" => lock::converge;
        "prove" => prove::converge;
        "drill-check" => drill::check::converge;
        "drill-watch" => drill::start::watch;
        "drill-disconnect" => drill::start::disconnect;
        "drill-report" => drill::report::converge;
    }
}
