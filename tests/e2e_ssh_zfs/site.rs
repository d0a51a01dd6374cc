//! `runbooks/dr-site-*.toml`: a web server whose data are on ZFS moves to the standby site on a bad day, and back.

use runbook_tests::Outcome;

use crate::services::{Event, PRODUCTION, Repair, STANDBY, Services, Shape};
use crate::sites::{Claims, Sites, public};

#[test]
fn a_service_moves_to_the_standby_and_back_with_its_data() {
    let sites = Sites::new(Claims::none());
    let ready = || sites.0.env.run(&["ready", "dr-site-activate.toml"]);
    ready().code(10).stdout_has("x step age").stdout_has("tank/copies/blog");
    sites.exec("refresh", &["--yes"]).ok();
    ready().ok().nowhere("x step").stdout_has("production is alive");
    assert_eq!(sites.run(2, "cat /srv/blog/page"), "one");

    // Written after the copy, so it's not at the standby when production fails.
    sites.run(1, "echo two > /srv/blog/page");
    sites.0.lab.lan().cable(0, false);
    sites.inventory(2);
    let plan = sites.0.env.run(&["plan", "dr-site-activate.toml"]).ok();
    assert!(format!("{plan}").contains("min old (snapshot dr-"), "{plan}");
    assert_ne!(sites.exec("activate", &["--approve", "dead=yes"]).code, Some(0), "the word has to be typed");
    sites.exec("activate", &["--abandon", "--approve", "dead=it is off"]).ok();
    assert_eq!(sites.page(2), ("one".to_owned(), public(2)));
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
    assert_eq!(sites.page(2), ("three".to_owned(), public(2)));
    sites.exec("failback", &["--abandon", "--approve", "silent=bring it home"]).ok();
    assert_eq!(sites.page(1), ("three".to_owned(), public(1)));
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
    assert_eq!(sites.page(1), ("two".to_owned(), public(1)), "nothing stops without an answer");

    // A program that `stop` doesn't know of keeps writing, so the service stays where it is.
    let writer = "while :; do date +%N >> /srv/blog/log; sleep 0.05; done";
    let writer = sites.run(1, &format!("setsid sh -c '{writer}' > /dev/null 2>&1 < /dev/null & echo $!"));
    let planned = ["--abandon", "--var", "planned=true", "--approve", "moved"];
    sites.exec("activate", &planned).code(1).stderr_has("something still writes to tank/blog");
    sites.run(1, &format!("kill {writer}; test -e /run/blog"));

    sites.exec("activate", &planned).ok();
    assert_eq!(sites.page(2), ("two".to_owned(), public(2)));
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

#[test]
fn no_doubt_about_production_is_taken_for_an_answer() {
    let mut it = Services::new(&[("blog", Shape::Single)]);
    it.happen(0, Event::Refresh);

    // As with private addresses at two places, only this computer reaches production.
    let address = it.pools.lab.host(PRODUCTION).address();
    it.pools.sh(STANDBY, &format!("ip route add blackhole {address}"));
    it.exec(0, "activate", &[]).code(1).stderr_has("production is alive: it answers over SSH");
    it.check();

    // The question promises nothing if the dataset isn't mounted, or if `runs` doesn't find the service.
    it.pools.sh(PRODUCTION, "mv /run/blog /run/hidden; zfs unmount blog/data");
    let planned = ["exec", "--abandon", "blog/dr-site-activate.toml", "--var", "planned=true"];
    let asked = it.pools.env.at_a_terminal(&planned, &[("[y/n] ", "n")]).code(6).to_string();
    assert!(asked.contains("anything written to /srv/blog there isn't copied"), "{asked}");
    assert!(asked.contains("`runs` doesn't find the service") && !asked.contains("nothing is lost"), "{asked}");
    it.pools.sh(PRODUCTION, "mv /run/hidden /run/blog; zfs mount blog/data");

    // A dataset that was moved aside, and that somebody has renamed back, moves like any other.
    it.pools.sh(PRODUCTION, "zfs set runbook:moved=1500000000 blog/data");
    it.happen(0, Event::Move);

    // A start that fails halfway is stopped before the standby serves again.
    it.pools.sh(PRODUCTION, "touch /run/fails");
    it.edit_inventory(0, ".start >> /run/blog.log", ".start >> /run/blog.log; test ! -e /run/fails");
    it.exec(0, "failback", &[]).code(1);
    it.check();
    it.pools.sh(PRODUCTION, "rm /run/fails");

    // The last proof fails if the service is gone after its start, although its page answers.
    let (runs, once) = ("test -e /run/blog", "test -e /run/blog && mkdir /run/once");
    for (recovery, site) in [("activate", STANDBY), ("failback", PRODUCTION)] {
        it.edit_inventory(0, runs, once);
        let proof = it.exec(0, recovery, &["--var", "wait=1s"]).code(1);
        assert!(proof.stderr.contains("running on") && proof.stderr.contains("/run/once"), "{site}: {proof}");
        it.edit_inventory(0, once, runs);
        if site == STANDBY {
            it.exec(0, "failback", &[]).ok();
        }
    }
}

#[test]
fn no_site_starts_without_its_data() {
    let mut it = Services::new(&[("blog", Shape::Single)]);
    it.happen(0, Event::Refresh);
    it.pools.sh(PRODUCTION, "until zfs unmount blog/data; do sleep 0.2; done");
    it.exec(0, "refresh", &[]).code(1).stderr_has("blog/data on production isn't mounted");
    it.pools.sh(PRODUCTION, "zfs mount blog/data");
    it.happen(0, Event::PoolDies);
    it.happen(0, Event::Failback(Repair::NewPoolWithEmptyDataset));

    // The service loses its data, and somebody lets a refresh bring that to the standby.
    it.pools.sh(PRODUCTION, "head -c 3M /dev/urandom > /srv/blog/video");
    it.exec(0, "refresh", &[]).ok();
    let full = format!("snapshot=dr-{}", it.pools.env.last_run().file_name().expect("a name").display());
    it.pools.sh(PRODUCTION, "rm /srv/blog/video");
    it.exec(0, "refresh", &[]).code(1).stderr_has("so the standby keeps its copy");
    it.exec(0, "refresh", &["--var", "accept=true"]).ok();
    it.pools.lab.lan().cable(0, false);
    it.exec(0, "activate", &[]).code(1).stderr_has(&format!("To start with those data, add `--var {full}`"));
    it.exec(0, "activate", &["--var", &full]).ok();
    assert_eq!(it.pools.sh(STANDBY, "wc -c < /srv/blog/video"), (3 << 20).to_string());
}

#[test]
fn a_small_dataset_that_has_lost_its_files_replaces_no_copy() {
    let mut it = Services::new(&[("blog", Shape::Single)]);
    it.happen(0, Event::Refresh);
    it.pools.sh(PRODUCTION, "find /srv/blog -type f -delete");
    it.exec(0, "refresh", &[]).code(1).stderr_has("has lost all of its files");
    // With `snapdir=visible`, OpenZFS shows the files of snapshots. zfs-fuse has no such folder.
    let snapshots = "zfs list -H -t snapshot -o name | sed 's|.*@|/srv/blog/.zfs/snapshot/|'";
    it.pools.sh(PRODUCTION, &format!("for it in $({snapshots}); do mkdir -p $it; seq 9999 > $it/post; done"));
    it.exec(0, "refresh", &[]).code(1).stderr_has("has lost all of its files");
    it.exec(0, "refresh", &["--var", "accept=true"]).ok();
    it.exec(0, "refresh", &[]).ok();
}

#[test]
fn a_standby_that_is_an_agent_becomes_the_server_before_it_takes_over() {
    let sites = Sites::new(Claims::none());
    let (lab, env) = (&sites.0.lab, &sites.0.env);
    for (site, role) in [(1, "server"), (2, "agent")] {
        let stand_in = "for at in /usr/local/bin/systemctl /usr/local/sbin/systemctl /srv/k3s-install; do cp /opt/house/k3s $at; done";
        sites.run(site, &format!("hostname h{site}; echo 127.0.1.1 h{site} >> /etc/hosts; {stand_in}"));
        sites.run(site, &format!("INSTALL_K3S_VERSION=v1.31.4+k3s1 /srv/k3s-install {role}"));
    }
    sites.run(
        2,
        &format!("echo 'exec /srv/k3s-install \"$@\"' > /srv/install; echo {} > /etc/k3s-apiserver", sites.at(2)),
    );
    let objects =
        "('/registry/namespaces/blog', 'v1.31.4+k3s1'), ('/registry/minions/h1', ''), ('/registry/minions/h2', '')";
    sites.run(
        1,
        &format!("sqlite3 /var/lib/rancher/k3s/server/db/state.db \"insert into kine (name, value) values {objects}\""),
    );
    let with =
        "with = { repository = \"/srv/cluster\", password = \"{{ inputs.password }}\", name = \"datastore_h1\" }";
    let head = "schema = 1\nname = \"night\"\ninventory = \"dr-site.toml\"\ninputs.password = { type = \"secret\", from.env = \"RESTIC_PASSWORD\" }";
    env.write(
        "night.toml",
        format!("{head}\n[[step]]\nid = \"a\"\nuses = \"datastore/save\"\non = \"production\"\n{with}\n"),
    );
    let run = |args: &[&str]| Outcome::of(env.command(args).env("RESTIC_PASSWORD", "battery-staple"));
    run(&["exec", "night.toml"]).ok();
    sites.exec("refresh", &["--yes"]).ok();

    lab.lan().cable(0, false);
    sites.inventory(2);
    let k3s = "k3s = { server = \"h1\", repository = \"/srv/cluster\", taint = \"dedicated\", installer = \"file:///srv/install\" }";
    let inventory = std::fs::read_to_string(env.work().join("dr-site.toml")).expect("it was written");
    env.write("dr-site.toml", inventory.replace("data = [", &format!("{k3s}\ndata = [")));
    let take_over = || run(&["exec", "--abandon", "dr-site-activate.toml", "--approve", "dead=it is off"]);
    take_over().code(1).stderr_has("there is no repository").stdout_has(" 0 changed,");
    let [saved, here] = ["h1", "h2"].map(|host| lab.host(host).path("/srv/cluster").display().to_string());
    env.other(&["cp", "-a", &saved, &here]).ok();
    take_over().ok();
    assert_eq!(sites.page(2).0, "one");
    assert_eq!(
        sites.run(2, "k3s kubectl get namespace/blog node/h2 -o name; k3s kubectl get nodes -o name"),
        "namespace/blog\nnode/h2\nnode/h2"
    );
    take_over().ok().stdout_has(" 0 changed,");
}
