//! `runbook pack publish`.

use std::collections::BTreeMap;

use runbook_controller::error::ControllerError;
use runbook_controller::packs::{Publication, Published};
use runbook_controller::plugin::LawResults;
use runbook_laws::{Judgement, Law};
use runbook_model::exit_code;
use runbook_packs::laws::KeptLaws;

use crate::commands::plugin::test::test_project;
use crate::display::{print, safe, status};
use crate::{args, frontend};

/// Tests the plugins of a pack, and then builds, signs and publishes it.
pub(super) async fn run(args: args::PackPublish) -> Result<(), ControllerError> {
    let publication = Publication::new(args.folder, args.to, args.key, args.registry.options()).await?;
    let mut results = BTreeMap::new();
    for project in publication.plugins()? {
        if !project.join("plugin.toml").is_file() {
            status(&format!("{} isn't tested: it's a component without its project", project.display()));
            continue;
        }
        let (name, code, laws) = test_project(&project).await?;
        if code != exit_code::SUCCESS {
            return Err(ControllerError::failed(format!("{name} breaks a law; nothing was published")));
        }
        results.extend(laws.map(|laws| (name, kept(&laws))));
    }
    let Published { signed, origin, is_new } = publication.publish(&results, &frontend::plain()).await?;
    let config = &signed.pack.config;
    print(&format!("{} {} {}", config.name, config.version, if is_new { "is published" } else { "was there already" }));
    print(&format!("tell your users your key: {}", signed.fingerprint));
    print(&format!("they type: runbook pack install {}", safe(&origin.to_string())));
    Ok(())
}

fn kept(results: &LawResults) -> KeptLaws {
    let is_kept = |law: &&Law| {
        let all = || results.rows.iter().flat_map(|(_, judged)| judged).filter(|(of, _)| of == *law).map(|(_, it)| it);
        all().any(|it| matches!(it, Judgement::Holds { .. }))
            && all().all(|it| matches!(it, Judgement::Holds { .. } | Judgement::Unjudged(_)))
    };
    let (kept, others): (Vec<&Law>, Vec<&Law>) = results.laws.iter().partition(is_kept);
    let [kept, not_judged] = [kept, others].map(|laws| laws.into_iter().map(|law| law.number()).collect());
    KeptLaws { cases: results.rows.len(), kept, not_judged, without_case: results.uncovered.clone() }
}
