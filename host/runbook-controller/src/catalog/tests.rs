//! Tests the table of former names, with a table of its own and the real standard plugins.

use runbook_language::parse::{Catalog as _, Document, Files};
use runbook_language::{input_schema, prepare};
use serde_json::{Value, json};

use super::*;

const TABLE: &str = r#"
"gone/write" = { now = "core/file", with = { mode = "0600", path = "/etc/motd" } }
"net/hostname" = { now = "system/hostname" }
"#;

struct NoFiles;

impl Files for NoFiles {
    fn read(&self, _: &str) -> std::io::Result<String> {
        Err(std::io::Error::other("no such file"))
    }
}

fn empty() -> Catalog {
    Catalog::empty(&Frontend::unattended()).expect("the host starts")
}

/// Loads a runbook with one step, as `load` does.
fn load(mut catalog: Catalog, step: &str) -> (Runbook, Catalog) {
    let head = "schema = 1\nname = \"x\"\n[hosts.n1]\naddress = \"192.0.2.1\"\n[[step]]\nid = \"a\"\non = \"n1\"\n";
    let document = Document::parse("x.toml", format!("{head}{step}"));
    catalog.add_standard_with(&document.mentions(&NoFiles), TABLE).expect("the plugins load");
    let (runbook, diagnostics) = document.load(&NoFiles, &catalog);
    (runbook.unwrap_or_else(|| panic!("{diagnostics:#?}")), catalog)
}

#[test]
fn an_action_of_a_plugin_that_has_gone_keeps_its_name_and_defaults() {
    let (runbook, catalog) = load(empty(), "uses = \"gone/write\"\nwith.content = \"hello\"\n");
    assert_eq!(runbook.steps[0].uses.to_string(), "gone/write");
    assert_eq!(catalog.plugins_of(&runbook), BTreeSet::from(["core".to_owned()]));
    let redirect = catalog.former.redirect("gone", "write").expect("a former name");
    assert_eq!((redirect.plugin.as_str(), redirect.action.as_str()), ("core", "file"));

    let filled = |plugin: &str, action: &str| {
        let (action, consent) = catalog.action(plugin, action).expect("an action");
        assert!(matches!(consent, Consent::Implied));
        let mut inputs = json!({});
        prepare::fill_defaults(&action.inputs, &mut inputs);
        inputs
    };
    assert_eq!(filled("gone", "write"), json!({"path": "/etc/motd", "mode": "0600", "create_only": false}));
    assert_eq!(filled("core", "file"), json!({"create_only": false}));

    let for_editors = catalog.manifests_for_editors();
    let gone = for_editors.iter().find(|manifest| manifest.name == "gone").expect("editors know it");
    assert_eq!(gone.action("write").map(|action| action.summary.as_str()), Some("The former name of core/file."));
    assert!(catalog.manifests().all(|manifest| manifest.name != "gone"), "lists only have present names");
}

#[test]
fn a_plugin_keeps_its_other_actions_and_only_the_used_plugin_is_compiled() {
    let (runbook, catalog) = load(empty(), "uses = \"net/hostname\"\nwith.name = \"n1\"\n");
    assert_eq!(catalog.plugins_of(&runbook), BTreeSet::from(["system".to_owned()]));
    assert!(catalog.manifest("net").is_some_and(|net| net.action("static-ip").is_some()));
    assert_eq!(catalog.former_name("net", "hostname").map(|former| former.now.as_str()), Some("system/hostname"));
    assert_eq!(catalog.former_name("net", "static-ip"), None);
}

#[tokio::test]
async fn a_former_name_never_leads_to_a_plugin_from_others() {
    // The plugin `zfs` stands in for somebody's own plugin that is called `system`.
    let mut catalog = empty();
    let bytes = standard::find("zfs").expect("a standard plugin").own.inflate().expect("it inflates");
    let loaded = catalog.host.load_as("system", "zfs", bytes).expect("it loads");
    catalog.plugins.insert("system".to_owned(), loaded);

    let (runbook, catalog) = load(catalog, "uses = \"net/hostname\"\nwith.name = \"n1\"\n");
    let used = catalog.plugins_of(&runbook);
    assert!(used.len() == 1 && !used.contains("system"), "{used:?}");
    catalog.prepare(&used).await.expect("it is compiled");
    assert!(catalog.action("system", "hostname").is_none() && catalog.action("system", "snapshot").is_some());
}

#[test]
fn a_wrong_table_is_refused() {
    for (table, expected) in [
        (r#""net/a" = { now = "core/nothing" }"#, "there is no action core/nothing"),
        (r#""net/a" = { now = "nothing/file" }"#, "there is no action nothing/file"),
        (r#""net/a" = { now = "file" }"#, "`file` is not `plugin/action`"),
        (r#""net/static-ip" = { now = "core/file" }"#, "net/static-ip still exists"),
    ] {
        let mentions = Mentions { plugins: ["net".to_owned()].into(), ..Mentions::default() };
        let error = empty().add_standard_with(&mentions, table).expect_err(table);
        assert!(error.message.contains(expected), "{}", error.message);
    }
}

#[test]
fn the_defaults_in_the_standard_table_fit_their_actions() {
    let catalog = Catalog::standard(&Frontend::unattended()).expect("each row leads to an action");
    for row in former_names::parse_table(standard_table()).expect("it is a table") {
        let (action, _) = catalog.action(&row.old.0, &row.old.1).expect("an action");
        let problems = input_schema::check(&action.inputs, &Value::Object(row.former.with)).expect("a schema");
        assert!(problems.iter().all(|problem| problem.code == "missing-input"), "{:?}: {problems:?}", row.old);
    }
}
