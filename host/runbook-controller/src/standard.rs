//! The standard plugins, which are embedded in the program.

use runbook_plugins::embedded::StandardPlugin;

/// Returns the standard plugins, which are compiled from `plugins/`.
pub(crate) fn all() -> &'static [StandardPlugin] {
    crate::embedded::files().plugins
}

/// Finds a standard plugin by name.
pub(crate) fn find(name: &str) -> Option<&'static StandardPlugin> {
    all().iter().find(|plugin| plugin.name == name)
}

/// The plugins of the first release. A standard plugin that was added later yields to a third-party plugin of the same
/// name, so that existing runbooks keep working.
const RESERVED: [&str; 6] = ["core", "microk8s", "net", "openebs", "pulumi", "volume"];

/// True if no third-party plugin may have this name.
pub(crate) fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name)
}

#[cfg(test)]
mod tests {
    use runbook_plugins::{Host, Options};

    use super::*;

    /// [`Host::load_own`] trusts the embedded plugins, so this test makes the checks that it skips. It also
    /// fills the cache of the end-to-end tests.
    #[tokio::test]
    async fn every_standard_plugin_fits_this_program() {
        assert!(find("core").is_some() && find("none").is_none());
        let test = std::env::current_exe().expect("a process knows its executable");
        // Cargo puts tests below `TARGET/PROFILE/build`.
        let target = test.ancestors().skip_while(|folder| !folder.ends_with("build")).nth(2);
        let cache = target.map(|target| target.join("tmp/cache-of-tests/runbook/components"));
        let start = |cache_dir| Host::new(Options { cache_dir, ..Options::default() }).expect("starts");
        let (host, own) = (start(cache), start(None));
        for StandardPlugin { name, own: part } in all() {
            let whole = part.inflate().expect("inflates");
            let checked = host.load(name, whole).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(checked, own.load_own(name, *part).unwrap_or_else(|error| panic!("{name}: {error}")));
            host.prepare(name).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        }
    }
}
