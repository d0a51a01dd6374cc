//! Leads from the list of nights through the folders of one to a restore.
//! One task does it all, so a password is typed once.

use std::path::Path;
use std::sync::Arc;

use runbook_controller::backups::{BackupQuery, Backups};
use runbook_controller::error::ControllerError;
use runbook_controller::frontend::Frontend;
use runbook_controller::setup::Setup;

use super::desk::Desk;
use super::{PLAN_LIFE, plan_and_run};
use crate::task::{End, Field};

/// The place in the backups that a menu shows.
#[derive(Clone, Default)]
struct View {
    title: String,
    query: BackupQuery,
    is_leaf: bool,
}

enum Click {
    Open(View),
    Back,
    Restore { beside: bool },
    Accept(String),
}

type Menu = Vec<((String, String), Click)>;

pub(super) async fn browse(desk: &Arc<Desk>, to: &Frontend) -> Result<End, ControllerError> {
    let backups = Backups::of(Path::new("."), None, to).await?;
    let (mut trail, mut trouble) = (vec![View { title: "Choose a night".to_owned(), ..View::default() }], None);
    while let Some(view) = trail.last().cloned() {
        let (menu, mut details) = desk.until_cancelled(menu(&backups, &view, to)).await?;
        let (entries, clicks): (Vec<_>, Vec<_>) = menu.into_iter().unzip();
        details.extend(trouble.take());
        let answer =
            tokio::time::timeout(PLAN_LIFE, desk.ask_for(&view.title, details, Field::Menu { entries }, "")).await;
        let Some(click) = answer.ok().flatten().and_then(|it| clicks.into_iter().nth(it.parse().ok()?)) else { break };
        let runs = match click {
            Click::Open(next) => {
                trail.push(next);
                continue;
            }
            Click::Back => {
                trail.pop();
                continue;
            }
            Click::Accept(item) => backups.accept(&view.query, item, to).await,
            Click::Restore { beside } => match backups.find(&BackupQuery { beside, ..view.query }, to).await {
                Ok(recipe) => backups.restore(&recipe, None, to).await.map(|it| vec![it]),
                Err(error) => Err(error),
            },
        };
        let mut ends = Vec::new();
        for Setup { session, file } in
            runs.inspect_err(|error| trouble = Some(error.message.clone())).unwrap_or_default()
        {
            ends.push(plan_and_run(desk, &file, async || Ok(session.copy()), to).await?);
        }
        if let Some(worst) = ends.into_iter().min_by_key(|it| it.is_good) {
            return Ok(worst);
        }
    }
    Ok(End { is_good: true, text: "Closed; nothing was touched.".to_owned(), hints: Vec::new() })
}

/// Returns the buttons of a view, and the sentences above them.
async fn menu(backups: &Backups, view: &View, to: &Frontend) -> Result<(Menu, Vec<String>), ControllerError> {
    let (entry, query) = (|name: &str, about: &str| (name.to_owned(), about.to_owned()), &view.query);
    let mut menu = vec![(entry(if query.night.is_empty() { "Close" } else { "Back" }, ""), Click::Back)];
    if !query.what.is_empty() && !query.what.ends_with(':') {
        menu.push((entry("Restore it in its place…", "what is there is kept"), Click::Restore { beside: false }));
        menu.push((entry("Restore it beside…", "nothing is stopped"), Click::Restore { beside: true }));
    }
    if view.is_leaf {
        return Ok((menu, Vec::new()));
    }
    let listing = backups.list(query, to).await?;
    for night in listing.nights.iter().rev() {
        let query = BackupQuery {
            what: format!("{}:", night.name.replace('/', ".")),
            night: night.id.clone(),
            ..query.clone()
        };
        let title = format!("{}, {}", night.name, night.time);
        menu.push((
            entry(&title, &format!("{} {}", night.size, night.remarks())),
            Click::Open(View { title, query, is_leaf: false }),
        ));
    }
    let night = view.title.lines().next().unwrap_or_default();
    for it in listing.entries.into_iter().filter(|it| it.what != query.what) {
        let (title, query) = (format!("{night}\n{}", it.what), BackupQuery { what: it.what, ..query.clone() });
        menu.push(((it.name, it.about), Click::Open(View { title, query, is_leaf: !it.is_folder })));
    }
    for item in listing.suspects {
        menu.push((
            entry(&format!("Accept {item}…"), "it's right as it is today, and its earlier copies may expire"),
            Click::Accept(item),
        ));
    }
    Ok((menu, [listing.failures, listing.notes].concat()))
}
