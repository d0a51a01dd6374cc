//! Records which site serves a service.
//!
//! The property `runbook:active` of each live dataset says so. The recoveries of release 0.2.0 had one file for the whole
//! standby instead, the shared mark. If they have written it, it may be about any service that they have cloned, unless the
//! dataset's `runbook:idle` has the mark's text. For copies of those recoveries, a take-over still writes the file, with a text
//! that is ignored here.

use runbook_sdk::prelude::*;

use super::layout::{Layout, Side};
use super::pools::{Listed, Pools};
use super::swap;
use crate::dataset::{Dataset, find_all, is_within};

const MARK: &str = "/var/lib/dr-site-active";
const OUR_TEXT: &str = "see: zfs get runbook:active";
const ACTIVE: &str = "runbook:active";
pub(super) const IDLE: &str = "runbook:idle";

/// The site that serves a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Serving {
    Production,
    Standby,
    /// The shared mark says that the standby serves this service, or another one.
    Marked,
}

/// The state of a service at the standby.
pub(super) struct State {
    pub(super) serving: Serving,
    /// The text of the shared mark.
    mark: Option<String>,
    /// The live datasets, with those below them.
    pub(super) lives: Vec<Dataset>,
}

impl State {
    pub(super) fn read(standby: &Machine, layout: Layout<'_>, pools: &Pools) -> Result<Self> {
        let mark = standby.files().read_text_if_found(MARK)?.map(|text| {
            let line = text.lines().next().unwrap_or_default().trim();
            if line.is_empty() { "empty" } else { line }.to_owned()
        });
        let lives = find_all(standby, &pools.in_use(&layout.roots(Side::Live)))?.into_iter().flatten().collect();
        let mut state = Self { serving: Serving::Production, mark, lives };
        state.serving = state.judge(layout, pools)?;
        Ok(state)
    }

    fn judge(&self, layout: Layout<'_>, pools: &Pools) -> Result<Serving> {
        let of = |name: &str| {
            let Some(live) = self.live(name) else { return Serving::Production };
            let was_cloned = live.origin.is_some() || live.snapshots.iter().any(|one| one.name.starts_with("dr-"));
            let idle = pools.listed.get(name).and_then(|listed| listed.idle.as_deref());
            if live.is_active() || (live.is_marked_active && self.mark.is_some()) {
                Serving::Standby
            } else if was_cloned && self.old_mark().is_some_and(|mark| idle != Some(mark)) {
                Serving::Marked
            } else {
                Serving::Production
            }
        };
        let names = layout.names(Side::Live);
        let Some(moved) = names.iter().find(|name| of(name) != Serving::Production) else {
            return Ok(Serving::Production);
        };
        if let Some(stayed) = names.iter().find(|name| of(name) == Serving::Production) {
            conflict!(
                "the standby has taken over with {moved}, but not with {stayed}. If the service uses that one there, too: \
                 sudo zfs set {ACTIVE}=yes '{stayed}'. Otherwise, leave its entry out until the service is back in production"
            );
        }
        Ok(if names.iter().any(|name| of(name) == Serving::Standby) { Serving::Standby } else { Serving::Marked })
    }

    pub(super) fn live(&self, name: &str) -> Option<&Dataset> {
        self.lives.iter().find(|live| live.name == name)
    }

    /// Returns the text of a shared mark that a recovery of release 0.2.0 has written.
    pub(super) fn old_mark(&self) -> Option<&str> {
        self.mark.as_deref().filter(|text| *text != OUR_TEXT)
    }

    /// True if the standby may have data that production lacks.
    pub(super) fn has_newer_data(&self) -> bool {
        let is_used = |live: &Dataset| live.written > 0 || !live.snapshots.is_empty();
        self.serving == Serving::Standby || (self.serving == Serving::Marked && self.lives.iter().any(is_used))
    }

    /// Explains what the shared mark leaves open, and how to settle it.
    pub(super) fn doubt(&self, layout: Layout<'_>) -> Option<String> {
        let mark = self.old_mark().filter(|_| self.serving == Serving::Marked)?.replace('\'', r"'\''");
        Some(format!(
            "An older dr-site-activate.toml has written {MARK}, which doesn't name the service that moved. If it was another \
             one, run this at the standby: sudo zfs set '{IDLE}={mark}' '{}'",
            layout.names(Side::Live).join("' '")
        ))
    }

    /// Refuses if the standby has taken over.
    pub(super) fn require_idle(&self, layout: Layout<'_>) -> Result<()> {
        if self.serving != Serving::Production {
            let doubt = self.doubt(layout).map(|doubt| format!(". {doubt}")).unwrap_or_default();
            conflict!("the standby has taken over: run dr-site-failback.toml first{doubt}");
        }
        Ok(())
    }

    /// Records that the standby serves.
    pub(super) fn activate(&self, standby: &Machine, layout: Layout<'_>) -> Result<()> {
        swap::switch(standby, &layout.names(Side::Live), ACTIVE, None, Some("yes"))?;
        if self.mark.is_none() {
            standby.files().file(MARK).text(format!("{OUR_TEXT}\n")).mode(0o644).ensure()?;
        }
        Ok(())
    }

    /// Records that production serves. The shared mark stays while it may be about another service.
    pub(super) fn deactivate(&self, standby: &Machine, layout: Layout<'_>, pools: &Pools) -> Result<()> {
        let names = layout.names(Side::Live);
        let others = self.others(&names, pools);
        if let Some(mark) = self.old_mark().filter(|_| !others.is_empty()) {
            swap::switch(standby, &names, IDLE, None, Some(mark))?;
            warn!("{MARK} stays on {}, since it may be about {}", pools.host, others.join(", "));
        }
        if self.serving == Serving::Standby {
            swap::switch(standby, &names, ACTIVE, Some("yes"), None)?;
        }
        if others.is_empty() {
            standby.files().absent(MARK).ensure()?;
        }
        Ok(())
    }

    /// Returns the datasets of other services that the standby may serve from.
    fn others<'p>(&self, ours: &[&str], pools: &'p Pools) -> Vec<&'p str> {
        let is_copy = |name: &String| pools.listed.get(name).is_some_and(|origin| origin.is_readonly);
        let may_serve = |it: &Listed| {
            let is_marked = self.old_mark().is_some_and(|mark| it.idle.as_deref() != Some(mark));
            it.moved.is_none() && (it.is_active || (is_marked && it.origin.as_ref().is_some_and(is_copy)))
        };
        let others = pools.listed.iter().filter(|(name, _)| !ours.iter().any(|own| is_within(name, own)));
        others.filter(|(_, listed)| may_serve(listed)).map(|(name, _)| name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dataset::tests::dataset;
    use crate::site::layout::tests::entry;

    fn clone(name: &str, is_marked_active: bool) -> Dataset {
        Dataset { origin: Some("b/c@dr-1".into()), is_marked_active, ..dataset(name, &[]) }
    }

    fn state(mark: Option<&str>, lives: Vec<Dataset>) -> State {
        State { serving: Serving::Production, mark: mark.map(str::to_owned), lives }
    }

    fn judge(mark: Option<&str>, live: Dataset, idle: Option<&str>) -> Serving {
        let mut pools = Pools::default();
        pools.listed.insert("b/l".into(), Listed { idle: idle.map(str::to_owned), ..Listed::default() });
        state(mark, vec![live]).judge(Layout(&[entry("t/a", "b/c", "b/l")]), &pools).unwrap()
    }

    #[test]
    fn each_dataset_has_its_own_state() {
        assert_eq!(judge(None, clone("b/l", true), None), Serving::Standby);
        assert_eq!(judge(Some(OUR_TEXT), clone("b/l", false), None), Serving::Production);
        let entries = [entry("t/a", "b/c", "b/l"), entry("t/b", "b/d", "b/m")];
        let mixed =
            state(None, vec![clone("b/l", true), clone("b/m", false)]).judge(Layout(&entries), &Pools::default());
        assert!(mixed.unwrap_err().message().contains("with b/l, but not with b/m"));
    }

    #[test]
    fn the_mark_of_an_older_recovery_counts_until_a_dataset_is_exempt() {
        assert_eq!(judge(Some("run-1"), clone("b/l", false), None), Serving::Marked);
        assert_eq!(judge(Some("run-1"), clone("b/l", false), Some("run-1")), Serving::Production);
        assert_eq!(judge(Some("run-2"), clone("b/l", false), Some("run-1")), Serving::Marked);
        assert_eq!(judge(Some("run-1"), dataset("b/l", &[]), None), Serving::Production, "it was never refreshed");
    }

    #[test]
    fn the_failback_of_an_older_recovery_counts() {
        let returned = |written| Dataset { written, is_marked_active: true, ..dataset("b/l", &[("home-1", 1)]) };
        assert_eq!(judge(None, returned(0), None), Serving::Production);
        assert_eq!(judge(None, returned(512), None), Serving::Standby);
        assert_eq!(judge(Some(OUR_TEXT), returned(0), None), Serving::Standby, "it hasn't finished");
    }

    #[test]
    fn the_mark_stays_for_other_services() {
        let of = |origin: &str| Listed { origin: Some(origin.into()), ..Listed::default() };
        let mut pools = Pools::default();
        pools.listed = [
            ("b/c", Listed { is_readonly: true, ..Listed::default() }),
            ("b/blog", of("b/c")),
            ("b/blog.before-x", Listed { moved: Some(1), is_active: true, ..of("b/c") }),
            ("b/docker/layer", of("b/docker/base")),
            ("b/mail", Listed { is_active: true, ..of("b/c") }),
            ("b/shop", Listed { idle: Some("run-1".into()), ..of("b/c") }),
            ("b/wiki", of("b/c")),
        ]
        .map(|(name, listed)| (name.to_owned(), listed))
        .into();
        assert_eq!(state(Some("run-1"), Vec::new()).others(&["b/blog"], &pools), ["b/mail", "b/wiki"]);
        assert_eq!(state(Some(OUR_TEXT), Vec::new()).others(&["b/blog"], &pools), ["b/mail"]);
    }
}
