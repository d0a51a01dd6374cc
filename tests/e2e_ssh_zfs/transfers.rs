//! `zfs/replicate` between two machines.

use crate::pools::Pools;

const COPY: &str = r#"
[[step]]
id = "copied"
uses = "zfs/replicate"
on = { from = "h1", to = "h2" }
with = { source = "tank/db", target = "tank/copies/db", part = 1 }
"#;

/// Production with two snapshots, the second one larger than what is sent at once.
fn house() -> Pools {
    let house = Pools::start(2);
    house.fill("h1", "tank/db", "/srv/db", 100);
    house.sh("h1", "zfs snapshot tank/db@mon; head -c 2500K /dev/urandom > /srv/db/data; zfs snapshot tank/db@tue");
    house.sh("h2", "zfs create tank/copies");
    house.write(COPY);
    house
}

#[test]
fn a_copy_gets_all_snapshots_and_then_the_new_ones() {
    let house = house();
    house.env.run(&["plan", "zfs.toml"]).ok().stdout_has("send tank/db@mon and 1 more to h2, about 2.5 MiB");
    assert_eq!(house.snapshots("h2", "tank/copies"), Vec::<String>::new());
    house.exec().ok();
    assert_eq!(house.snapshots("h2", "tank/copies/db"), ["mon", "tue"]);
    assert_eq!(house.digest("h2", "tank/copies/db@tue"), house.digest("h1", "tank/db@tue"));
    assert_eq!(house.get("h2", "readonly", "tank/copies/db"), "on");
    house.exec().ok().stdout_has(" 0 changed,");

    // The next transfer begins at the common snapshot. Only that one is held, on both ends.
    // A name that is used again doesn't get in the way.
    house.sh("h1", "zfs destroy tank/db@mon; zfs snapshot tank/db@mon");
    house.sh("h1", "echo more >> /srv/db/data; zfs snapshot tank/db@wed");
    house.exec().ok().stderr_has("the copy of the old one is now tank/copies/db@mon.");
    assert_eq!(house.digest("h2", "tank/copies/db@wed"), house.digest("h1", "tank/db@wed"));
    for (host, dataset) in [("h1", "tank/db"), ("h2", "tank/copies/db")] {
        let held = ["mon", "tue", "wed"].map(|name| house.get(host, "userrefs", &format!("{dataset}@{name}")));
        assert_eq!(held, ["0", "0", "1"], "{host}");
    }
    assert_eq!(house.sh("h1", "ls /var/tmp | grep -c runbook-zfs || true"), "0");
}

#[test]
fn a_transfer_goes_on_where_it_broke_off() {
    let house = house();
    // Somebody's network was gone in the middle of the second snapshot.
    house.sh("h1", "zfs send tank/db@mon > /tmp/mon; zfs send -i tank/db@mon tank/db@tue | head -c 1500000 > /tmp/tue");
    for (name, ends) in [("mon", "true"), ("tue", "false")] {
        let stream = std::fs::read(house.lab.host("h1").path(format!("/tmp/{name}"))).expect("it was sent");
        house.lab.host("h2").machine().put("/tmp/stream", stream, 0o600);
        let line = "if zfs receive -s -u tank/copies/db < /tmp/stream; then echo true; else echo false; fi";
        assert_eq!(house.sh("h2", line), ends);
    }
    house.env.run(&["plan", "zfs.toml"]).ok().stdout_has("go on with the transfer to h2 that broke off");
    house.exec().ok();
    assert_eq!(house.digest("h2", "tank/copies/db@tue"), house.digest("h1", "tank/db@tue"));
    let sent = house.env.journal().iter().filter(|record| format!("{record:?}").contains("receive 1.0 MiB")).count();
    assert!(sent > 0, "the rest is larger than a part, and what had arrived is not sent again");
}

#[test]
fn a_run_that_is_killed_in_a_transfer_goes_on() {
    let house = house();
    let cut = "copied";
    house.env.cut_and_resume(&["exec", "zfs.toml"], cut);
    assert_eq!(house.digest("h2", "tank/copies/db@tue"), house.digest("h1", "tank/db@tue"));
    house.exec().ok().stdout_has(" 0 changed,");
}

#[test]
fn what_only_the_target_has_is_never_lost() {
    let house = house();
    house.exec().ok();
    // The standby was used meanwhile, and production went on, too.
    house.sh("h2", "zfs set readonly=off tank/copies/db; zfs set canmount=noauto tank/copies/db; zfs set mountpoint=/srv/db tank/copies/db; zfs mount tank/copies/db");
    house.sh("h2", "echo precious > /srv/db/only-here; zfs snapshot tank/copies/db@own; echo later > /srv/db/later; until zfs unmount tank/copies/db 2> /dev/null; do sleep 0.2; done; zfs set mountpoint=none tank/copies/db");
    house.sh("h1", "echo more >> /srv/db/data; zfs snapshot tank/db@wed");
    let plan = house.env.run(&["plan", "zfs.toml"]);
    let said = format!("{}{}", plan.stdout, plan.stderr);
    assert!(
        said.contains("would lose it: the snapshot own of") && said.contains("written since its newest snapshot"),
        "{plan}"
    );
    assert_ne!(house.exec().code, Some(0));
    assert_eq!(house.snapshots("h2", "tank/copies/db"), ["mon", "tue", "own"]);

    house.write(&COPY.replace("part = 1", "part = 1, diverged = \"aside\""));
    house.exec().ok();
    assert_eq!(house.snapshots("h2", "tank/copies/db"), ["mon", "tue", "wed"]);
    assert_eq!(house.digest("h2", "tank/copies/db@wed"), house.digest("h1", "tank/db@wed"));
    let kept = "zfs set mountpoint=/srv/kept tank/copies/db.before-wed; zfs mount tank/copies/db.before-wed; cat /srv/kept/only-here /srv/kept/later";
    assert_eq!(house.sh("h2", kept), "precious\nlater");
    house.exec().ok().stdout_has(" 0 changed,");
}
