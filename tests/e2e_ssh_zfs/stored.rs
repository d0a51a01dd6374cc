//! Opens two sites as the recoveries of release 0.2.0 have left them: the standby serves the blog, and production the wiki.

use std::path::PathBuf;

use runbook_tests::tests_dir;

use crate::services::{Event, Files, PRODUCTION, Repair, STANDBY, Services, Shape};

const SERVICES: [(&str, Shape); 2] = [("blog", Shape::Single), ("wiki", Shape::Single)];
const MARK: &str = "/var/lib/dr-site-active";

/// The hosts, with their pools.
const HOSTS: [(&str, &str); 2] = [(PRODUCTION, "blog wiki"), (STANDBY, "tank")];

fn fixture(host: &str) -> PathBuf {
    tests_dir().join(format!("stored/0.2.0/dr-site/{host}.tar.xz"))
}

fn files(name: &str, text: &str) -> Files {
    Files::from([(format!("/srv/{name}/page"), text.to_owned())])
}

#[test]
fn a_site_that_the_released_recovery_activated_fails_back() {
    let mut it = Services::empty(&SERVICES);
    for (host, pools) in HOSTS {
        it.pools.lab.host(host).machine().put(
            "/srv/site.tar.xz",
            std::fs::read(fixture(host)).expect("it is kept"),
            0o600,
        );
        let import = format!("for pool in {pools}; do zpool import -d /srv $pool; done");
        it.pools.sh(host, &format!("zpool destroy tank; rm /srv/pool; tar -xf /srv/site.tar.xz -C /; {import}"));
    }
    (it.all[0].site, it.all[0].files, it.all[1].files) =
        (STANDBY, files("blog", "standby"), files("wiki", "production"));
    it.all[0].stranded.insert("production".to_owned());
    it.start(0, STANDBY);
    it.start(1, PRODUCTION);

    // The blog's copy was made without its large records, so production refuses the changes alone.
    for event in [Event::Refresh, Event::Failback(Repair::Untouched), Event::Refresh] {
        it.happen(0, event);
    }

    // The mark doesn't say that the wiki never moved. Its failback finds that out, and keeps production's data.
    it.exec(1, "refresh", &[]).code(1).stderr_has("sudo zfs set 'runbook:idle=");
    it.exec(1, "failback", &[]).ok();
    it.check();
    it.pools.sh(STANDBY, &format!("test ! -e {MARK}"));
}
