//! `runbooks/dr-site-*.toml`: a web server whose data are on ZFS moves to the standby site on a bad day, and back.

use crate::services::{PRODUCTION, STANDBY, Services, Shape};
use crate::sites::{Claims, Sites};

#[test]
fn a_service_moves_to_the_standby_and_back_with_its_data() {
    let sites = Sites::new(Claims::none());
    sites.exec("refresh", &["--yes"]).ok();
    assert_eq!(sites.run(2, "cat /srv/blog/page"), "one");

    // Written after the copy, so it's not at the standby when production fails.
    sites.run(1, "echo two > /srv/blog/page");
    sites.0.lab.lan().cable(0, false);
    sites.inventory(2);
    let plan = sites.0.env.run(&["plan", "dr-site-activate.toml"]).ok();
    assert!(format!("{plan}").contains("min old (snapshot dr-"), "{plan}");
    assert_ne!(sites.exec("activate", &["--approve", "dead=yes"]).code, Some(0), "the word has to be typed");
    sites.exec("activate", &["--abandon", "--approve", "dead=it is off"]).ok();
    assert_eq!(sites.page(2), ("one".to_owned(), sites.at(2)));
    sites.exec("activate", &["--approve", "dead=it is off"]).ok().stdout_has(" 0 changed,");

    // Production is back, with a page of its own, and has missed another one.
    sites.run(2, "echo three > /srv/blog/page");
    sites.0.lab.lan().cable(0, true);
    let both = sites.exec("activate", &[]);
    assert!(both.code != Some(0) && both.stderr.contains("the service runs in production, too"), "{both}");
    let refresh = sites.exec("refresh", &["--abandon", "--yes"]);
    assert!(refresh.code != Some(0) && refresh.stderr.contains("the standby has taken over"), "{refresh}");
    sites.inventory(1);
    // The question is asked even if the service doesn't run in production.
    sites.run(1, "kill $(cat /run/blog); rm /run/blog");
    assert_ne!(sites.exec("failback", &["--abandon", "--approve", "silent=no"]).code, Some(0));
    assert_eq!(sites.page(2), ("three".to_owned(), sites.at(2)));
    sites.exec("failback", &["--abandon", "--approve", "silent=bring it home"]).ok();
    assert_eq!(sites.page(1), ("three".to_owned(), sites.at(1)));
    let aside = sites.run(1, "zfs list -H -o name -t filesystem -r tank | grep before");
    sites.run(1, &format!("zfs set mountpoint=/srv/aside {aside}; zfs mount {aside}"));
    assert_eq!(sites.run(1, "cat /srv/aside/page"), "two");
    sites.exec("failback", &[]).ok().stdout_has(" 0 changed,");

    // The proof fails if the page is gone.
    sites.run(1, "mv /srv/blog/page /srv/blog/gone");
    let proof = sites.exec("failback", &["--var", "wait=1s"]);
    assert!(proof.code == Some(1) && proof.stderr.contains("404"), "{proof}");
    sites.run(1, "mv /srv/blog/gone /srv/blog/page");

    // The standby is one again.
    sites.exec("refresh", &["--abandon", "--yes"]).ok();
    assert_eq!(sites.run(2, "cat /srv/blog/page"), "three");
}

#[test]
fn a_planned_move_loses_nothing() {
    let sites = Sites::new(Claims::none());
    sites.exec("refresh", &["--yes"]).ok();
    sites.run(1, "echo two > /srv/blog/page");
    sites.inventory(2);
    // Without the word it doesn't take over from a machine that is alive.
    let alive = sites.exec("activate", &["--approve", "dead=it is off"]);
    assert!(alive.code != Some(0) && alive.stderr.contains("production is alive"), "{alive}");
    sites.exec("activate", &["--abandon", "--var", "planned=true"]).code(2).stderr_has("moved");
    assert_eq!(sites.page(1), ("two".to_owned(), sites.at(1)), "nothing stops without an answer");

    // A program that `stop` doesn't know of keeps writing, so the service stays where it is.
    let writer = "while :; do date +%N >> /srv/blog/log; sleep 0.05; done";
    let writer = sites.run(1, &format!("setsid sh -c '{writer}' > /dev/null 2>&1 < /dev/null & echo $!"));
    let planned = ["--abandon", "--var", "planned=true", "--approve", "moved"];
    sites.exec("activate", &planned).code(1).stderr_has("something still writes to tank/blog");
    sites.run(1, &format!("kill {writer}; test -e /run/blog"));

    sites.exec("activate", &planned).ok();
    assert_eq!(sites.page(2), ("two".to_owned(), sites.at(2)));
    assert_eq!(sites.run(1, "ls /run/blog 2> /dev/null || echo stopped"), "stopped");
    sites.exec("activate", &planned).ok().stdout_has(" 0 changed,");

    // The proof fails if the page is gone, and nothing starts on a folder that hides the data.
    sites.run(2, "rm /srv/blog/page");
    let proof = sites.exec("activate", &["--var", "wait=1s"]);
    assert!(proof.code == Some(1) && proof.stderr.contains("404"), "{proof}");
    sites.run(2, "kill $(cat /run/blog); rm /run/blog; mount -t tmpfs empty /srv/blog");
    sites
        .exec("activate", &["--abandon"])
        .code(1)
        .stderr_has("/srv/blog on standby doesn't show the data of tank/live/blog");
    sites.run(2, "test ! -e /run/blog");
}

#[test]
fn a_snapshot_of_unknown_origin_has_to_be_chosen_and_a_failback_needs_room() {
    let mut it = Services::new(&[("blog", Shape::Single)]);
    it.pools.sh(STANDBY, "zfs create -o mountpoint=/srv/copy tank/copies/blog; echo copied > /srv/copy/page");
    it.pools.sh(STANDBY, "zfs snapshot tank/copies/blog@syncoid");
    it.exec(0, "activate", &[]).code(1).stderr_has("no whole refresh has reached tank/copies/blog");
    it.pools.lab.lan().cable(0, false);
    it.exec(0, "activate", &["--var", "snapshot=newest"]).ok();
    assert_eq!(it.pools.sh(STANDBY, "cat /run/blog"), "/srv/blog/page:copied");

    it.reconnect();
    it.pools.sh(STANDBY, "head -c 3M /dev/urandom > /srv/blog/video; zfs snapshot tank/live/blog@written");
    it.pools.sh(PRODUCTION, "zfs set quota=2M blog");
    it.exec(0, "failback", &[]).code(1).stderr_has("free, and needs about 3.");
    for site in [PRODUCTION, STANDBY] {
        it.pools.sh(site, "test -e /run/blog");
    }
}
