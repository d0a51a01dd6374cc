//! `[rehearse]` of version 1, as it is written.

use crate::schema::node::Entry;
use crate::schema::read::{Fields, Reading, Spanned};

/// What a rehearsal does otherwise. Names are not checked yet.
#[derive(Debug, Default)]
pub struct Rehearse {
    /// `inputs`.
    pub inputs: Vec<Entry>,
    /// `skip`.
    pub skip: Vec<Spanned<String>>,
    /// `copy`.
    pub copy: Vec<Spanned<String>>,
    /// `packages`.
    pub packages: Vec<Spanned<String>>,
    /// `internet`.
    pub internet: bool,
    /// `containers`.
    pub containers: bool,
}

/// Reads `[rehearse]`.
pub fn read(r: &Reading<'_>, f: &Fields<'_, '_>) -> Option<Rehearse> {
    let t = r.fields(f.node("rehearse")?, "rehearse", "`rehearse`")?;
    let rehearse = Rehearse {
        inputs: t.named("inputs", "an input").into_iter().cloned().collect(),
        skip: t.texts("skip").unwrap_or_default(),
        copy: t.texts("copy").unwrap_or_default(),
        packages: t.texts("packages").unwrap_or_default(),
        internet: t.flag("internet").unwrap_or_default(),
        containers: t.flag("containers").unwrap_or_default(),
    };
    t.finish();
    Some(rehearse)
}
