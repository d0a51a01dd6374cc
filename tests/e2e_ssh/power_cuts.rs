//! The host and this computer lose power in the middle of a step, and `resume` makes the result whole.

use std::time::Duration;

use runbook_tests::{MachineSpec, SshLab, System, TestEnv, Tree, seed, soak_seeds, wait_until};
use rustix::process::Signal;

use crate::support::{sudo_runbook, text};

struct Home {
    lab: SshLab,
    env: TestEnv,
}

impl Home {
    fn new(given: &str) -> Self {
        Self::with_system(System::default(), given)
    }

    fn with_system(system: System, given: &str) -> Self {
        let home =
            Self { lab: SshLab::start_with(1, MachineSpec { disk: true, ..system.into() }), env: TestEnv::new() };
        home.sh(&format!("{given}\nsync -f /"));
        home
    }

    fn sh(&self, script: &str) -> String {
        let output = self.lab.host("h1").run(&["sh", "-ec", script]);
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn write_step(&self, action: &str, with: &str) {
        let step = format!("[[step]]\nid = \"it\"\non = \"h1\"\nuses = \"{action}\"\nwith = {{ {with} }}\n");
        self.env.write("x.toml", sudo_runbook(&self.lab, &step));
    }

    /// Runs the step, and cuts the power once the host has this path.
    fn cut_at(&mut self, path: &str) {
        let (mut run, path) = (self.env.start(&["exec", "x.toml"]), self.lab.host("h1").path(path));
        wait_until("the moment has come", Duration::from_secs(120), || path.exists() || !run.is_running());
        self.lab.host("h1").freeze();
        assert!(run.is_running(), "{}", run.wait());
        run.signal(Signal::KILL);
        drop(run.wait());
        self.lab.host_mut("h1").cut_power();
    }
}

#[test]
fn an_archive_is_whole_after_a_cut_at_any_file() {
    for seed in soak_seeds().unwrap_or(seed() as u64..seed() as u64 + 4) {
        // tar stands still after some blocks, or after all of them.
        let (blocks, has_folder) = (1 + seed * 37 % 90, seed / 2 % 2 == 0);
        let mut home = Home::new(&format!(
            "mkdir -p /opt/wiki/pages; cd /opt/wiki; for i in $(seq 40); do seq $i 4000 > pages/$i; done\n\
             tar -cf /opt/wiki.tar .; ! {has_folder} || mkdir /srv/wiki\n\
             cat > /usr/local/bin/tar << 'END'\n#!/bin/sh\n\
             [ $1 = -x ] && [ ! -e /opt/cut ] || exec /bin/tar \"$@\"\n\
             stop='touch /opt/cut; sleep 600'\n\
             /bin/tar --checkpoint={blocks} --checkpoint-action=exec=\"$stop\" \"$@\"; eval \"$stop\"\n\
             END\nchmod +x /usr/local/bin/tar"
        ));
        let creates = if seed % 2 == 0 { ", creates = \"/srv/wiki/pages\"" } else { "" };
        home.write_step("core/unpack", &format!("source = \"/opt/wiki.tar\", path = \"/srv/wiki\"{creates}"));
        home.cut_at("/opt/cut");
        home.env.run(&["resume"]).ok();
        home.lab.host_mut("h1").cut_power();
        home.env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");
        home.sh("rm -f /srv/wiki/.unpacked");
        let [saved, restored] = ["/opt/wiki", "/srv/wiki"].map(|path| Tree::of(home.lab.host("h1").path(path)));
        assert_eq!(saved.differences(&restored), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_package_that_was_being_unpacked_or_set_up_is_finished() {
    for script in ["preinst", "postinst"] {
        let mut home = Home::new(&format!(
            "mkdir -p /opt/p/DEBIAN /opt/debs; cd /opt; seq 999 > p/data\n\
             printf '%s\\n' 'Package: slow' 'Version: 1' 'Architecture: all' 'Maintainer: a' 'Description: a' > p/DEBIAN/control\n\
             printf '#!/bin/sh\\n[ -e /opt/cut ] || {{ touch /opt/cut; sleep 600; }}\\n' > p/DEBIAN/{script}\n\
             chmod +x p/DEBIAN/{script}; dpkg-deb -b p debs/slow.deb; cd debs; cp ../p/DEBIAN/control Packages\n\
             printf 'Filename: ./slow.deb\\nSize: %s\\nSHA256: %.64s\\n' $(wc -c < slow.deb) \"$(sha256sum slow.deb)\" >> Packages\n\
             echo 'deb [trusted=yes] file:/opt/debs ./' > /etc/apt/sources.list"
        ));
        home.write_step("core/package", "names = [\"slow\"]");
        home.cut_at("/opt/cut");
        home.env.run(&["resume"]).ok();
        assert_eq!(home.sh("cmp /data /opt/p/data; dpkg-query -Wf '${Status}' slow"), "install ok installed");
    }
}

#[test]
fn the_configuration_files_of_packages_are_whole_and_the_users_own_stay() {
    // At the cut, a is installed, b is being set up, and c is unpacked.
    let mut home = Home::new(
        r#"mkdir /opt/debs; cd /opt; seq 9999 > whole; needs=dpkg; : > /etc/a.mine
        for p in a b c; do
          mkdir -p $p/DEBIAN $p/etc; for f in conf mine; do cp whole $p/etc/$p.$f; echo /etc/$p.$f; done > $p/DEBIAN/conffiles
          printf '%s\n' "Package: $p$p" 'Version: 1' 'Architecture: all' 'Maintainer: a' 'Description: a' > $p/DEBIAN/control
          [ $p = a ] || echo "Depends: $needs" >> $p/DEBIAN/control; needs=$p$p
          [ $p != b ] || printf '#!/bin/sh\n[ -e /opt/cut ] || { touch /opt/cut; sleep 600; }\n' | install /dev/stdin b/DEBIAN/postinst
          SOURCE_DATE_EPOCH=1600000000 dpkg-deb -b $p debs/$p.deb >&2; cat $p/DEBIAN/control
          printf 'Filename: ./%s.deb\nSize: %s\nSHA256: %.64s\n\n' $p $(wc -c < debs/$p.deb) "$(sha256sum debs/$p.deb)"
        done > debs/Packages
        echo 'deb [trusted=yes] file:/opt/debs ./' > /etc/apt/sources.list"#,
    );
    home.write_step("core/package", "names = [\"cc\"]");
    home.cut_at("/opt/cut");
    home.sh("cd /etc; set -- a.conf b.conf c.conf.dpkg-new; ls $@; truncate -s 0 $@; truncate -r /opt/whole b.conf\n\
             touch -d @1600000000 $@");
    home.env.run(&["resume"]).ok();
    assert_eq!(
        home.sh("cd /etc; for f in ?.conf [bc].mine; do cmp $f /opt/whole; done; cat a.mine; dpkg -V bb cc"),
        ""
    );
}

#[test]
fn what_the_script_of_an_installed_package_has_written_is_made_again() {
    let mut home = Home::new(
        "mkdir -p /opt/p/DEBIAN; cd /opt\n\
         printf '%s\\n' 'Package: keys' 'Version: 1' 'Architecture: all' 'Maintainer: a' 'Description: a' > p/DEBIAN/control\n\
         printf '%s\\n' '#!/bin/sh' '[ -e /etc/key ] || echo key > /etc/key' '[ \"$2\" ] || : > /etc/flag' > p/DEBIAN/postinst\n\
         chmod +x p/DEBIAN/postinst; dpkg-deb -b p keys.deb\n\
         echo 'DPkg::Post-Invoke { \"[ -e /opt/cut ] || { touch /opt/cut; sleep 600; }\"; };' > /etc/apt/apt.conf.d/cut",
    );
    home.write_step("system/package-file", "path = \"/opt/keys.deb\"");
    home.cut_at("/opt/cut");
    home.sh("test -e /etc/key; : > /etc/key; touch -d 2020-01-01 /etc/key; test ! -e /var/lib/dpkg/updates/0000");
    assert_ne!(home.env.run(&["exec", "x.toml"]).stderr_has("unfinished run").code, Some(0));
    home.env.run(&["resume"]).ok().stderr_has("/etc/flag is empty");
    assert_eq!(home.sh("cat /etc/key /etc/flag; find /etc -name '*-empty'"), "key\n");
}

/// Each makes a repository with the package `slow`, which has the files in /opt/p, and runs /opt/stop after unpacking them.
const RPM: &str = r#"mkdir -p /etc/yum.repos.d /etc/rpm; echo '%_dbpath /var/lib/rpm' > /etc/rpm/macros
printf '%s\n' 'Name: slow' 'Version: 1' 'Release: 1' 'Summary: x' 'License: x' 'BuildArch: noarch' %description x %install \
  'cp -r /opt/p/. %{buildroot}' '%posttrans -p <lua>' 'os.execute("sh /opt/stop")' %files /data '%config(noreplace) /etc/slow' > /opt/spec
rpmbuild --quiet -bb --define '_rpmdir /opt/repo' --define '_topdir /opt/build' /opt/spec; createrepo_c --quiet /opt/repo
printf '[own]\nname=own\nbaseurl=file:///opt/repo\ngpgcheck=0\n' > /etc/yum.repos.d/own.repo"#;
const PACMAN: &str = r#"printf '%s\n' 'pkgname = slow' 'pkgver = 1-1' 'arch = any' 'backup = etc/slow' > .PKGINFO
echo 'post_install() { sh /opt/stop; }' > .INSTALL; tar -cf ../repo/slow.pkg.tar .PKGINFO .INSTALL *; cd ../repo; mkdir slow-1-1
printf '%%%s%%\n%s\n\n' FILENAME slow.pkg.tar NAME slow VERSION 1-1 ARCH any > slow-1-1/desc; tar -cf own.db slow-1-1
printf '%s\n' [options] 'SigLevel = Never' [own] 'Server = file:///opt/repo' > /etc/pacman.conf
mkdir -p /var/lib/pacman /var/cache/pacman/pkg; pacman -Sy"#;

#[test]
fn hollow_packages_of_other_managers_are_installed_again() {
    // The second cut comes before rpm has noted the package.
    let unnoted = "rpm --erase --justdb --noscripts slow || :";
    for (manager, given, after) in [("dnf", RPM, ":"), ("dnf", RPM, unnoted), ("pacman", PACMAN, ":")] {
        let mut home = Home::with_system(
            System::Debian12,
            &format!(
                "mkdir -p /opt/p/etc /opt/repo; cd /opt/p; seq 999 | tee data > etc/slow\n\
             echo '[ -e /opt/cut ] || {{ touch /opt/cut; sleep 600; }}' > /opt/stop\n{given}"
            ),
        );
        home.write_step("core/package", &format!("names = [\"slow\"], manager = \"{manager}\""));
        home.cut_at("/opt/cut");
        home.sh(&format!(": > /data; : > /etc/slow; {after}"));
        home.env.run(&["resume"]).ok().nowhere("/etc/slow is empty");
        home.sh("cmp /data /opt/p/data; cmp /etc/slow /data");
    }
}

#[test]
fn a_file_that_only_has_its_name_does_not_count_as_made() {
    for (is_harmless, code) in [(true, 0), (false, 5)] {
        let mut home = Home::new("");
        let script = "echo rows > /srv/db; [ -e /opt/cut ] || { touch /opt/cut; sleep 600; }";
        home.write_step(
            "core/script",
            &format!("script = {script:?}, creates = \"/srv/db\", harmless = {is_harmless}"),
        );
        home.cut_at("/opt/cut");
        home.sh("test -e /srv/db; : > /srv/db");
        home.env.run(&["resume"]).code(code);
        assert_eq!(text(&home.lab, "h1", "/srv/db") == "rows\n", is_harmless);
        if !is_harmless {
            let next = home.env.run(&["next"]).stdout;
            home.env.run(&["resolve", next.split(' ').next().expect("it names the run"), "it", "--not-done"]).ok();
            for _ in 0..2 {
                home.env.run(&["resume"]).code(1).stderr_has("move that away");
            }
            home.sh("rm /srv/db");
            home.env.run(&["resume"]).ok();
            assert_eq!(text(&home.lab, "h1", "/srv/db"), "rows\n");
        }
    }
}

#[test]
fn a_host_without_perl_flushes_too_and_a_small_change_flushes_nothing_else() {
    for given in [":", "rm /usr/bin/perl"] {
        let home = Home::new(given);
        let unflushed = || home.lab.host("h1").machine().unflushed(&["srv"]);
        home.sh("echo unrelated > /srv/other");
        for (action, with) in [
            ("core/directory", "path = \"/srv/a/b\""),
            ("core/file", "path = \"/srv/a/file\", content = \"text\""),
            ("core/link", "path = \"/srv/a/link\", target = \"file\""),
            ("core/script", "script = \"seq 9 > /srv/a/b/c\", alters = [\"path:/srv/a/b\"]"),
            ("core/absent", "path = \"/srv/a/file\""),
        ] {
            home.write_step(action, with);
            home.env.run(&["exec", "x.toml"]).ok();
            assert!(matches!(&unflushed()[..], [only] if only.contains("other")), "{action}: {:?}", unflushed());
            home.sh("rm /srv/other; echo unrelated > /srv/other");
        }
        home.write_step("core/script", "script = \"seq 9 > /srv/anywhere\"");
        home.env.run(&["exec", "x.toml"]).ok();
        assert_eq!(unflushed(), Vec::<String>::new());
    }
}

#[test]
fn a_clone_is_whole_after_a_cut() {
    for (command, torn) in [("clone", ".git/HEAD"), ("clone", ".git/index.lock"), ("checkout", "file")] {
        let given = format!(
            "git init -q /opt/up; cd /opt/up; seq 99 > file; echo 1 > notes; git add .; git -c user.name=a -c user.email=a@b commit -qm a\n\
             cat > /usr/local/bin/git << 'END'\n#!/bin/sh\n/usr/bin/git \"$@\" || exit\n\
             case $* in *'{command} --quiet'*) [ -e /opt/cut ] || {{ touch /opt/cut; sleep 600; }} ;; esac\n\
             END\nchmod +x /usr/local/bin/git"
        );
        let mut home = Home::with_system(System::Debian13("git"), &given);
        home.write_step("core/git", "repo = \"/opt/up\", path = \"/srv/clone\"");
        home.cut_at("/opt/cut");
        home.sh(&format!("cd /srv/clone; : > {torn}; rm -f notes; mkdir notes; echo mine > notes/a"));
        home.env.run(&["resume"]).ok();
        home.lab.host_mut("h1").cut_power();
        home.sh("grep mine /srv/clone.damaged-*/notes/a");
        assert_eq!(home.sh("cd /srv/clone; cmp file /opt/up/file; git fsck; git status --porcelain"), "");
        home.env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");
    }
}

#[test]
fn a_disk_that_is_not_mounted_after_the_reboot_is_waited_for() {
    // Any file system will do that has a device as its source.
    let mount = "mount -t tmpfs /dev/data /srv/data";
    let mut home = Home::new(&format!(
        "mkdir /srv/data; {mount}; tar -cf /opt/a.tar -C /etc passwd\n\
         printf '%s\\n' '#!/bin/sh' '[ -e /opt/cut ] || {{ touch /opt/cut; sleep 600; }}' 'exec /bin/tar \"$@\"' > /usr/local/bin/tar\n\
         chmod +x /usr/local/bin/tar"
    ));
    home.write_step("core/unpack", "source = \"/opt/a.tar\", path = \"/srv/data/a\"");
    home.cut_at("/opt/cut");
    for _ in 0..2 {
        home.env.run(&["resume"]).code(1).stderr_has("/srv/data isn't mounted on h1");
    }
    assert_eq!(home.sh(&format!("ls -A /srv/data; {mount}")), "");
    home.env.run(&["resume"]).ok();
    home.sh("cmp /etc/passwd /srv/data/a/passwd");
}

#[test]
fn no_kind_of_change_goes_on_without_a_disk_that_the_run_has_mounted() {
    let mount = "mount -t tmpfs /dev/data /srv/data";
    let script = |text: &str| ("script", format!("script = \"{text}\", harmless = true"));
    let file = ("file", "path = \"/srv/link/a\", content = \"a\", mode = \"0644\"".to_owned());
    let mut home = Home::new(&format!("mkdir /srv/data; ln -s data /srv/link; echo {mount} > /opt/unlock"));
    for (last, before) in [(file, ":"), (script("echo a > /srv/data/a"), "rm /usr/bin/perl")] {
        home.sh(&format!("{before}; rm -f /opt/go; umount /srv/data || :"));
        let stop = ("script", "script = \"test -e /opt/go\", changed_when = \"never\"".to_owned());
        let steps = [script("sh /opt/unlock"), stop, last].into_iter().zip('a'..).map(|((action, with), id)| {
            format!("[[step]]\nid = \"{id}\"\non = \"h1\"\nuses = \"core/{action}\"\nwith = {{ {with} }}\n")
        });
        home.env.write("x.toml", sudo_runbook(&home.lab, &String::from_iter(steps)));
        home.env.run(&["exec", "x.toml"]).code(1);
        home.lab.host_mut("h1").cut_power();
        home.sh("touch /opt/go");
        home.env.run(&["resume"]).code(1).stderr_has("/srv/data isn't mounted on h1");
        assert_eq!(home.sh(&format!("ls -A /srv/data; {mount}")), "");
        home.env.run(&["resume"]).ok();
        home.sh("grep a /srv/data/a");
    }
}

#[test]
fn a_host_that_lists_no_mounts_is_not_changed() {
    let home = Home::new("rm /usr/bin/perl; ln -sf true /usr/bin/cut");
    home.write_step("core/directory", "path = \"/srv/a\"");
    home.env.run(&["exec", "x.toml"]).code(1).stderr_has("/proc/mounts can't be read on h1");
    home.sh("test ! -e /srv/a");
}
