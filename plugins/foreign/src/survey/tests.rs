use super::*;
use crate::catalog::{Snapshot, Tool};
use crate::databases::Engine;
use crate::tree::Tree;

const SHOP: &str = "services:
  db: {image: 'postgres:16@sha256:1', environment: {POSTGRES_DB: shop}, volumes: ['db:/var/lib/postgresql/data']}
  web: {image: 'web:${TAG}', volumes: ['files:/files', '/mnt/media:/media', '/etc/caddy:/c', '/etc/localtime:/t']}
volumes: {db: , files: }";

/// Surveys a tar with these members, of which some have a text.
fn survey<'a>(snapshot: &'a Snapshot, members: &[&str], texts: &[(&str, &str)]) -> Survey<'a> {
    let series = Series::new(Tool::Tar, "nas", snapshot, Tree::of(members.iter().chain(texts.iter().map(|it| &it.0))));
    let texts = texts.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
    let stacks = StackFiles::find(&std::rc::Rc::new(texts), &[]).into_iter().map(|files| (Some(0), files)).collect();
    let dumps = databases::find_dumps(0, &series).into_iter().map(|it| Dump {
        engine: it.engine.or(Some(Engine::Postgres)),
        facts: vec!["whole".to_owned(), "rows".to_owned()],
        ..it
    });
    let contents = Contents {
        dumps: dumps.collect(),
        series: vec![series],
        stacks,
        folder: Some("/mnt/usb".to_owned()),
        ..Contents::default()
    };
    Survey::of(contents, &Hints::default(), Questions::default()).unwrap()
}

fn made(day: u32) -> Snapshot {
    let time = runbook_backup_core::time::parse(&format!("2026-12-{day}T21:00:00Z")).unwrap();
    Snapshot { series: "night".to_owned(), time, ..Snapshot::default() }
}

fn found(survey: &Survey<'_>) -> Vec<String> {
    survey
        .lacks
        .iter()
        .map(|lack| format!("{}: {}", lack.what, lack.found))
        .chain(survey.questions.open.iter().map(|it| format!("{}?", it.id)))
        .collect()
}

const DATA: &str = "/var/lib/docker/volumes/shop_db/_data";

#[test]
fn all_that_a_stack_lacks_is_named() {
    let members = [
        "/srv/shop/",
        "/etc/",
        "/etc/passwd",
        "/etc/caddy/",
        "/etc/caddy/file",
        &format!("{DATA}/PG_VERSION"),
        &format!("{DATA}/postmaster.pid"),
    ];
    let snapshot = made(27);
    let survey = survey(&snapshot, &members, &[("/srv/shop/compose.yaml", SHOP)]);
    let expected = [
        "stack shop: the backup lacks its .env, with TAG",
        "stack shop: no digest for web:",
        "/mnt/media?",
        "shop_files?",
        "variables@shop?",
    ];
    assert_eq!(found(&survey), expected);
    assert!(survey.may_have("/etc/caddy") && !survey.may_have("/etc/passwd"));
}

#[test]
fn a_dump_only_goes_before_a_hot_copy_that_is_no_newer() {
    let loads = |day, pid: &str| {
        let members = [
            "/srv/shop/",
            "/srv/shop/dumps/db-2026-12-27.sql.gz",
            &format!("{DATA}/PG_VERSION"),
            &format!("{DATA}/{pid}"),
        ];
        let snapshot = made(day);
        let survey = survey(&snapshot, &members, &[("/srv/shop/compose.yaml", SHOP)]);
        format!("{:?} {:?}", survey.loads[0].files.unwrap(), Vec::from_iter(survey.loads[0].dumps.keys()))
    };
    assert_eq!(loads(27, "postmaster.pid"), "Second [\"shop\"]");
    assert_eq!(loads(27, "postgresql.conf"), "Clean [\"shop\"]");
    assert_eq!(loads(31, "postmaster.pid"), "First [\"shop\"]");
}

#[test]
fn a_stack_that_cannot_be_read_is_named_whatever_its_file_is_called() {
    let snapshot = made(27);
    let named = |texts: &[(&str, &str)], label: &str| {
        found(&survey(&snapshot, &["/srv/shop/"], texts)).contains(&format!("start@{label}?"))
    };
    let too_deep = format!("{SHOP}\nx-deep: {}{}", "[".repeat(500), "]".repeat(500));
    for text in [format!("{SHOP}\n---\n{SHOP}"), format!("\u{feff}{SHOP}\n]").replace('\n', "\r\n"), too_deep] {
        assert!(named(&[("/srv/shop/media.yml", &text)], "/srv/shop/media.yml"), "{text}");
    }
    let overlay = [("/srv/shop/compose.yaml", SHOP), ("/srv/shop/compose.prod.yaml", "services:\n  web: {ports: [\n")];
    assert!(named(&overlay, "/srv/shop/compose.prod.yaml"));
    assert!(!named(&[("/srv/shop/links.yml", "services:\n  - name: {{ name }} here\n")], "/srv/shop/links.yml"));
}

#[test]
fn a_dump_that_fits_two_servers_is_asked_about() {
    let snapshot = made(27);
    let texts = [("/srv/a/compose.yaml", SHOP), ("/srv/b/compose.yaml", SHOP)];
    let loaded = |dump| {
        let survey = survey(&snapshot, &["/srv/a/", "/srv/b/", dump], &texts);
        (
            Vec::from_iter(survey.loads.iter().map(|it| survey.stacks[it.stack].project.clone())),
            found(&survey).iter().any(|it| it.contains("dump@")),
        )
    };
    assert!(loaded("/opt/all.sql").1);
    assert_eq!(loaded("/root/.borgmatic/postgresql_databases/b-db-1/shop"), (vec!["b".to_owned()], false));
}

#[test]
fn the_mounts_of_a_backup_container_tell_the_places() {
    let compose = "services:
  web: {image: web, volumes: ['files:/files', './uploads:/u', 'other-cache:/o']}
  save:
    image: offen/docker-volume-backup
    volumes: ['files:/backup/mine:ro', '.:/backup/shop:ro', '/mnt/usb:/archive']
volumes: {files: , other-cache: }";
    let members = [
        "/backup/",
        "/backup/mine/",
        "/backup/mine/a",
        "/backup/shop/",
        "/backup/shop/uploads/a",
        "/backup/other_cache/a",
    ];
    let snapshot = made(27);
    let survey = survey(&snapshot, &members, &[("/backup/shop/compose.yaml", compose)]);
    let places: Vec<_> = survey.layout.parts.iter().map(|part| (part.source.as_str(), part.place.as_str())).collect();
    assert_eq!(
        places,
        [("/backup/shop", "/srv/shop"), ("/backup/mine", "shop_files"), ("/backup/other_cache", "shop_other-cache")]
    );
    assert!(survey.questions.open.is_empty());
}

#[test]
fn a_stack_only_reads_the_backup() {
    let snapshot = made(27);
    let compose = "services: {prune: {image: busybox, volumes: ['/mnt/usb/old:/out', '/mnt:/all']}}";
    let survey = survey(&snapshot, &["/srv/cron/"], &[("/srv/cron/compose.yaml", compose)]);
    let shielded = survey.stacks[0].mounts().filter(|it| it.is_added && it.is_read_only);
    assert_eq!(Vec::from_iter(shielded.map(|it| &it.target)), ["/out", "/all/usb"]);
}

#[test]
fn a_redis_that_would_ignore_its_file_is_asked_about() {
    let (snapshot, compose) =
        (made(27), "services: {kv: {image: redis, command: --appendonly yes, volumes: [./d:/data]}}");
    for (other, questions) in [("/srv/kv/d/x", 1), ("/srv/kv/d/appendonlydir/a", 0)] {
        let survey = survey(
            &snapshot,
            &["/srv/kv/", "/srv/kv/d/", "/srv/kv/d/dump.rdb", other],
            &[("/srv/kv/compose.yaml", compose)],
        );
        assert_eq!(survey.questions.open.len(), questions);
    }
}

#[test]
fn the_dumps_of_one_database_are_a_family() {
    for (one, other, is_same) in [
        ("db-20261201T020000-v2.5.2-pg18.1.sql.gz", "db-20261202T020000-v2.6.0-pg18.1.sql.gz", true),
        ("wiki_28-12-2026_03-00.sql", "wiki_01-01-2027_03-01.sql", true),
        ("daily/wiki-Mon.sql", "last/wiki-latest.sql", true),
        ("db1-2026-12-01.sql", "db2-2026-12-01.sql", false),
        ("2026-12-01-wiki.sql", "2026-12-01-wiki-old.sql", false),
    ] {
        assert_eq!(crate::dates::family(one) == crate::dates::family(other), is_same, "{one}");
    }
}

#[test]
fn a_copy_of_sqlite_without_its_original_is_asked_about() {
    let (snapshot, compose) = (made(27), "services: {app: {image: app, volumes: [./d:/data]}}");
    for (other, questions) in [("/srv/a/d/x", 1), ("/srv/a/d/db.sqlite3", 0)] {
        let survey = survey(
            &snapshot,
            &["/srv/a/", "/srv/a/d/", "/srv/a/d/db_20261227.sqlite3", other],
            &[("/srv/a/compose.yaml", compose)],
        );
        assert_eq!(survey.questions.open.len(), questions);
    }
}

#[test]
fn another_file_with_the_variables_of_a_stack_is_asked_about() {
    let snapshot = made(27);
    let texts = [
        ("/srv/a/compose.yaml", "services: {app: {image: a, volumes: ['${AT:-./d}:/d']}}"),
        ("/srv/a/prod.env", "AT=/srv/b"),
    ];
    let survey = survey(&snapshot, &["/srv/a/", "/srv/b/", "/srv/b/x"], &texts);
    assert_eq!(
        (&*survey.questions.open[0].id, &*survey.stacks[0].services[0].mounts[0].place),
        ("env@/srv/a", "/srv/b")
    );
}
