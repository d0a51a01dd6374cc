//! Several services on two sites, and an oracle that knows which files each of them must have, and where it runs.
//!
//! A service is a file in /run. Its `start` notes the time and the files that it finds, and its `stop` the time.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use runbook_tests::{Outcome, Renderer, SshLab, System, tests_dir};

use crate::pools::Pools;

pub(crate) const PRODUCTION: &str = "h1";
pub(crate) const STANDBY: &str = "h2";

/// The paths of files in a service's folder, with their contents. Each content is written only once.
pub(crate) type Files = BTreeMap<String, String>;

/// The datasets that a service begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Single,
    /// One below it, with a space in its name.
    Child,
    /// One below it with an entry of its own, whose live dataset is below the parent's.
    NestedEntry,
    /// One below it with an entry of its own, whose live dataset is elsewhere, but mounted in the parent's folder.
    SeparateEntry,
}

/// Production's state when it comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repair {
    Untouched,
    /// The service has started by itself, and has written.
    Restarted,
    NewPool,
    NewPoolWithEmptyDataset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// The serving site gets a new dataset, which inherits its mountpoint or has its own.
    AddChild {
        has_mountpoint: bool,
    },
    /// The serving site destroys the dataset that was added last.
    DropChild,
    /// Production writes records of 1 MiB.
    LargeRecords,
    /// Somebody writes to the idle standby's clone.
    Trial,
    /// sanoid takes a snapshot of the copy.
    SnapshotOfCopy,
    Refresh,
    Move,
    Disaster,
    /// Production loses its pool, and gets a new one with an empty dataset. The machine stays on.
    PoolDies,
    /// After a refresh, production's files are deleted. Its snapshots stay.
    Emptied,
    Failback(Repair),
    /// The service doesn't start in production, so the failback is undone.
    FailedFailback,
    /// The next recovery is killed after this record of its journal, if it has that many, and resumed.
    Kill(usize),
}

pub(crate) struct Service {
    pub(crate) name: &'static str,
    pub(crate) site: &'static str,
    /// The files that the serving site has.
    pub(crate) files: Files,
    /// Production's newest files at the standby, and the run that brought them.
    pub(crate) known: Option<(Files, String)>,
    /// The contents that only production has while the standby serves.
    pub(crate) stranded: BTreeSet<String>,
    /// The folders of the datasets, and the names of those that were added.
    folders: Vec<(String, Option<String>)>,
    known_folders: Vec<(String, Option<String>)>,
    pub(crate) has_diverged: bool,
    /// True while production has none of its data.
    has_lost_pool: bool,
}

pub(crate) struct Services {
    pub(crate) pools: Pools,
    pub(crate) all: Vec<Service>,
    writes: usize,
    kill_after: Option<usize>,
}

/// Starts a web server that answers every request.
fn web_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            drop(stream.read(&mut [0; 4096]));
            drop(stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"));
        }
    });
    url
}

fn start(name: &str) -> String {
    format!("grep -r . /srv/{name} > /run/{name} || true; date +%s%N.start >> /run/{name}.log")
}

fn stop(name: &str) -> String {
    format!("rm -f /run/{name}; date +%s%N.stop >> /run/{name}.log")
}

/// Repeats a command for a while: zfs-fuse needs a moment to notice that files are closed.
fn patiently(command: &str) -> String {
    format!("n=0; until {command}; do [ $((n += 1)) -lt 100 ]; sleep 0.2; done")
}

impl Services {
    /// Starts both sites, and writes a folder with the shipped recoveries for each service. There are no datasets yet.
    pub(crate) fn empty(services: &[(&'static str, Shape)]) -> Self {
        let pools = Pools::on(SshLab::start_on_lan_as(2, Renderer::Netplan, &System::Debian12.into()));
        let mut it = Self { pools, all: Vec::new(), writes: 0, kill_after: None };
        let url = web_server();
        for &(name, shape) in services {
            it.write_inventory(name, shape, &url);
            for file in crate::sites::FILES {
                let text = std::fs::read(tests_dir().join("../runbooks").join(file)).expect("it is shipped");
                it.pools.env.write(&format!("{name}/{file}"), text);
            }
            let (files, stranded, folders) = (Files::new(), BTreeSet::new(), vec![(format!("/srv/{name}"), None)]);
            let known_folders = folders.clone();
            it.all.push(Service {
                name,
                site: PRODUCTION,
                files,
                known: None,
                stranded,
                folders,
                known_folders,
                has_diverged: false,
                has_lost_pool: false,
            });
        }
        it
    }

    /// Also creates the datasets, with a pool for each service in production, and starts the services there.
    pub(crate) fn new(services: &[(&'static str, Shape)]) -> Self {
        let mut it = Self::empty(services);
        it.pools.sh(STANDBY, "zfs create tank/copies; zfs create tank/live");
        for (at, &(name, shape)) in services.iter().enumerate() {
            it.new_pool(name);
            it.pools.sh(PRODUCTION, &format!("zfs create -o mountpoint=/srv/{name} -o compression=gzip {name}/data"));
            it.pools.sh(PRODUCTION, &format!("zfs set lab:sharenfs=on {name}/data"));
            it.pools.sh(STANDBY, &format!("zfs create -o mountpoint=/srv/{name} tank/live/{name}"));
            if shape != Shape::Single {
                let child = if shape == Shape::Child { "my db" } else { "db" };
                it.pools.sh(PRODUCTION, &format!("zfs create '{name}/data/{child}'"));
                it.all[at].folders.push((format!("/srv/{name}/{child}"), None));
            }
            if shape == Shape::SeparateEntry {
                it.pools.sh(STANDBY, &format!("zfs create -o mountpoint=/srv/{name}/db tank/live/a-{name}"));
            }
            it.write(at);
            it.start(at, PRODUCTION);
        }
        it
    }

    fn write_inventory(&self, name: &str, shape: Shape, url: &str) {
        let lab = &self.pools.lab;
        let host = |role: &str, host: &str, label: &str| {
            format!(
                "[hosts.{role}]\naddress = \"{}\"\nuser = \"root\"\nidentity_file = {:?}\nhost_key = \"{}\"\nlabels = [\"{label}\"]\n\
                 [hosts.{role}.vars]\nstart = \"{}\"\nstop = \"{}\"\nruns = \"test -e /run/{name}\"\n",
                lab.host(host).address(),
                lab.identity(),
                lab.host(host).fingerprint(),
                start(name),
                stop(name),
            )
        };
        let entry = |source: &str, copy: &str, live: &str| {
            format!(
                "{{ name = \"{}\", source = \"{name}/{source}\", copy = \"tank/copies/{copy}\", live = \"tank/live/{live}\" }},",
                source.replace('/', "-")
            )
        };
        let child = match shape {
            Shape::NestedEntry => entry("data/db", &format!("{name}-db"), &format!("{name}/db")),
            Shape::SeparateEntry => entry("data/db", &format!("{name}/db"), &format!("a-{name}")),
            Shape::Single | Shape::Child => String::new(),
        };
        let text = format!(
            "{}{}data = [{child}{}]\n[hosts.here]\ntransport = \"local\"\nlabels = [\"this-computer\"]\n\
             vars = {{ url = \"{url}\", name = \"\", zone = \"\", dns = \"\", key = \"\" }}\n[clusters.standby]\nkubeconfig = \"none\"\n",
            host("production", PRODUCTION, "first-site"),
            host("standby", STANDBY, "second-site"),
            entry("data", name, name),
        );
        self.pools.env.write(&format!("{name}/dr-site.toml"), text);
    }

    /// Replaces a text in the inventory of a service.
    pub(crate) fn edit_inventory(&self, at: usize, old: &str, new: &str) {
        let file = format!("{}/dr-site.toml", self.all[at].name);
        let text = std::fs::read_to_string(self.pools.env.work().join(&file)).expect("it was written");
        assert!(text.contains(old), "{text}");
        self.pools.env.write(&file, text.replace(old, new));
    }

    fn new_pool(&self, name: &str) {
        self.pools
            .sh(PRODUCTION, &format!("truncate -s 80M /srv/{name}.pool; zpool create -m none {name} /srv/{name}.pool"));
    }

    pub(crate) fn start(&self, at: usize, site: &str) {
        self.pools.sh(site, &start(self.all[at].name));
    }

    /// Plugs production in again.
    pub(crate) fn reconnect(&self) {
        self.pools.lab.lan().cable(0, true);
        let is_back = |_| {
            self.pools.lab.host(PRODUCTION).answers() || {
                std::thread::sleep(Duration::from_millis(200));
                false
            }
        };
        assert!((0..300).any(is_back), "production answers again");
    }

    fn content(&mut self) -> String {
        self.writes += 1;
        format!("content-{}", self.writes)
    }

    /// Lets the serving site write in each dataset: it replaces one of three files, and sometimes removes another.
    pub(crate) fn write(&mut self, at: usize) {
        let mut lines = Vec::new();
        for (folder, _) in self.all[at].folders.clone() {
            let content = self.content();
            let (files, path) = (&mut self.all[at].files, |number: usize| format!("{folder}/file{}", number % 3));
            lines.push(format!("echo {content} > '{}'", path(self.writes)));
            files.insert(path(self.writes), content);
            if self.writes.is_multiple_of(4) && files.remove(&path(self.writes + 1)).is_some() {
                lines.push(format!("rm '{}'", path(self.writes + 1)));
            }
        }
        self.pools.sh(self.all[at].site, &lines.join("\n"));
    }

    pub(crate) fn exec(&mut self, at: usize, recovery: &str, more: &[&str]) -> Outcome {
        let file = format!("{}/dr-site-{recovery}.toml", self.all[at].name);
        self.pools.env.run(&[&["exec", &file, "--yes", "--abandon"], more].concat())
    }

    /// Runs a recovery that has to succeed. Returns what it has said.
    fn recover(&mut self, at: usize, recovery: &str, more: &[&str]) -> String {
        let kill = self.kill_after.take().map(|record| format!("--drill-kill=@{record}"));
        let first = self.exec(at, recovery, &[more, kill.as_deref().as_slice()].concat());
        if first.signal != Some(9) {
            return first.ok().to_string();
        }
        let resumed = self.pools.env.run(&["resume"]);
        assert!(resumed.code == Some(0) || resumed.stderr.contains("is finished"), "{first}{resumed}");
        format!("{first}{resumed}")
    }

    /// Notes that both sites have the serving site's files.
    fn note_known(&mut self, at: usize) {
        let run = self.pools.env.last_run().file_name().expect("it has a name").to_string_lossy().into_owned();
        let service = &mut self.all[at];
        service.known = Some((service.files.clone(), run));
        service.known_folders.clone_from(&service.folders);
    }

    /// Lets something happen to a service, and compares all services with the oracle.
    pub(crate) fn happen(&mut self, at: usize, event: Event) {
        let Service { name, site, .. } = self.all[at];
        let dataset = if site == PRODUCTION { format!("{name}/data") } else { format!("tank/live/{name}") };
        match event {
            Event::AddChild { has_mountpoint } => {
                let child = self.content();
                let folder =
                    if has_mountpoint { format!("/srv/{name}/own-{child}") } else { format!("/srv/{name}/{child}") };
                let option = if has_mountpoint { format!("-o mountpoint={folder}") } else { String::new() };
                self.pools.sh(site, &format!("zfs create {option} {dataset}/{child}"));
                self.all[at].folders.push((folder, Some(child)));
            }
            Event::DropChild => {
                if let Some((folder, Some(child))) = self.all[at].folders.pop_if(|(_, child)| child.is_some()) {
                    let snapshots = format!("$(zfs list -H -o name -t snapshot -r {dataset}/{child})");
                    self.pools.sh(site, &format!("for one in {snapshots}; do zfs release runbook $one || true; done"));
                    self.pools.sh(site, &patiently(&format!("zfs destroy -R {dataset}/{child}")));
                    self.all[at].files.retain(|path, _| !path.starts_with(&format!("{folder}/")));
                }
            }
            Event::LargeRecords => {
                let snapshot = format!("{name}/data@{}", self.content());
                let mark = format!("touch /var/lib/zfs-more/large/$(zfs get -Hp -o value guid {snapshot})");
                self.pools
                    .sh(PRODUCTION, &format!("zfs snapshot {snapshot}; mkdir -p /var/lib/zfs-more/large; {mark}"));
            }
            Event::Trial => drop(self.pools.sh(STANDBY, &format!("echo trial > /srv/{name}/trial"))),
            Event::SnapshotOfCopy => {
                let snapshot = format!("tank/copies/{name}@autosnap_{}", self.content());
                self.pools.sh(STANDBY, &format!("zfs snapshot {snapshot}"));
                self.all[at].has_diverged = true;
            }
            Event::Kill(record) => self.kill_after = Some(record),
            Event::Refresh
            | Event::Move
            | Event::Disaster
            | Event::PoolDies
            | Event::Emptied
            | Event::Failback(_)
            | Event::FailedFailback => {
                self.write(at);
                match event {
                    Event::Refresh => self.refresh(at),
                    Event::Emptied => self.lose_files(at),
                    Event::PoolDies => self.lose_pool(at),
                    Event::FailedFailback => self.fail_to_fail_back(at),
                    Event::Failback(repair) => self.fail_back(at, repair),
                    _ => self.activate(at, event == Event::Move),
                }
                self.check();
            }
        }
    }

    fn refresh(&mut self, at: usize) {
        if self.all[at].site == STANDBY {
            drop(self.exec(at, "refresh", &[]).code(1).stderr_has("the standby has taken over"));
            return;
        }
        if std::mem::take(&mut self.all[at].has_diverged) {
            self.exec(at, "refresh", &[]).code(1).stderr_has("--var diverged=aside");
            self.recover(at, "refresh", &["--var", "diverged=aside"]);
        } else {
            self.recover(at, "refresh", &[]);
        }
        self.note_known(at);
        let name = self.all[at].name;
        assert_eq!(self.files(STANDBY, &format!("grep -r . /srv/{name}")), self.all[at].files, "the clone of {name}");
    }

    fn activate(&mut self, at: usize, is_planned: bool) {
        let (name, planned) = (self.all[at].name, ["--var", "planned=true"]);
        if self.all[at].site == STANDBY {
            drop(self.exec(at, "activate", if is_planned { &planned } else { &[] }).ok().stdout_has(" 0 changed,"));
            return;
        }
        if is_planned && self.all[at].has_diverged {
            drop(self.exec(at, "activate", &planned).code(1).stderr_has("--var diverged=aside"));
            return;
        }
        if is_planned {
            let said = self.recover(at, "activate", &planned);
            assert!(said.contains("nothing is lost"), "{said}");
            self.note_known(at);
        } else {
            self.pools.sh(PRODUCTION, &stop(name));
            self.pools.lab.lan().cable(0, false);
            let said = self.recover(at, "activate", &[]);
            self.reconnect();
            let service = &mut self.all[at];
            let (files, run) = service.known.clone().expect("a disaster follows a refresh");
            let ages: Vec<&str> = said.lines().filter(|line| line.contains("has production's data of")).collect();
            assert!(
                !ages.is_empty() && ages.iter().all(|line| line.contains(&run)),
                "the age is that of {run}: {said}"
            );
            let lost = std::mem::replace(&mut service.files, files).into_values();
            service.stranded = lost.filter(|content| !service.files.values().any(|kept| kept == content)).collect();
            service.folders.clone_from(&service.known_folders);
        }
        self.all[at].site = STANDBY;
        self.check_start(at);
    }

    fn lose_pool(&mut self, at: usize) {
        let name = self.all[at].name;
        self.pools.sh(PRODUCTION, &patiently(&format!("zpool destroy -f {name}")));
        self.pools.sh(PRODUCTION, &format!("rm -rf /srv/{name}.pool /srv/{name}"));
        let plan = self.pools.env.run(&["plan", &format!("{name}/dr-site-activate.toml")]).ok().to_string();
        assert!(plan.contains(&format!("production has no pool {name}")), "{plan}");
        self.new_pool(name);
        self.pools.sh(PRODUCTION, &format!("zfs create -o mountpoint=/srv/{name} {name}/data"));
        self.exec(at, "failback", &[]).code(1).stderr_has("so the service isn't started there");
        self.recover(at, "activate", &[]);
        let service = &mut self.all[at];
        service.files = service.known.clone().expect("it follows a refresh").0;
        service.folders.clone_from(&service.known_folders);
        (service.site, service.has_lost_pool) = (STANDBY, true);
        self.check_start(at);
    }

    fn lose_files(&mut self, at: usize) {
        let name = self.all[at].name;
        // This gives the dataset a size that counts. The oracle's grep prints nothing of a binary file.
        self.pools.sh(PRODUCTION, &format!("head -c 2000000 /dev/urandom > /srv/{name}/ballast"));
        self.refresh(at);
        // zfs-fuse only counts the freed room when it writes a snapshot.
        let count = format!("zfs snapshot -r {name}/data@{}", self.content());
        self.pools.sh(PRODUCTION, &format!(": > /srv/{name}/ballast; find /srv/{name} -type f -delete; {count}"));
        for (recovery, more) in [("refresh", &[][..]), ("failback", &[]), ("activate", &["--var", "planned=true"])] {
            self.exec(at, recovery, more).code(1).stderr_has("it was copied");
        }
        self.recover(at, "activate", &[]);
        (self.all[at].site, self.all[at].has_lost_pool) = (STANDBY, true);
        self.check_start(at);
    }

    fn fail_to_fail_back(&mut self, at: usize) {
        let name = self.all[at].name;
        self.exec(at, "failback", &["--drill-fail", "started"]).code(1);
        let present: BTreeSet<String> =
            self.files(PRODUCTION, &format!("grep -r . /srv/{name}")).into_values().collect();
        assert!(self.all[at].stranded.is_subset(&present), "production has its own data again: {present:?}");
    }

    fn fail_back(&mut self, at: usize, repair: Repair) {
        let name = self.all[at].name;
        match repair {
            _ if std::mem::take(&mut self.all[at].has_lost_pool) => {}
            Repair::Untouched => {}
            Repair::Restarted => {
                let content = self.content();
                self.pools.sh(PRODUCTION, &format!("touch /run/{name}; echo {content} > /srv/{name}/stray"));
                self.all[at].stranded.insert(content);
            }
            Repair::NewPool | Repair::NewPoolWithEmptyDataset => {
                self.pools.sh(PRODUCTION, &patiently(&format!("zpool destroy -f {name}")));
                self.pools.sh(PRODUCTION, &format!("rm -rf /srv/{name}.pool /srv/{name}"));
                self.new_pool(name);
                if repair == Repair::NewPoolWithEmptyDataset {
                    self.pools.sh(PRODUCTION, &format!("zfs create {name}/data"));
                }
                self.all[at].stranded.clear();
            }
        }
        let said = self.recover(at, "failback", &[]);
        self.note_known(at);
        self.all[at].site = PRODUCTION;
        self.check_start(at);
        assert_eq!(self.pools.get(PRODUCTION, "compression", &format!("{name}/data")), "gzip", "it has its settings");

        let stranded = std::mem::take(&mut self.all[at].stranded);
        if !stranded.is_empty() {
            assert!(said.contains("has what the standby lacks"), "{said}");
            let aside = said.split(" is kept as ").nth(1).and_then(|rest| rest.split_whitespace().next());
            let kept = self.contents(aside.unwrap_or_else(|| panic!("the place of {stranded:?} is named: {said}")));
            assert!(stranded.is_subset(&kept), "{stranded:?} are among {kept:?}");
        }
    }

    /// Returns the contents of all files in a dataset of production that was moved aside, and in those below it.
    fn contents(&self, aside: &str) -> BTreeSet<String> {
        let script = format!(
            "zfs list -H -r -o name -t filesystem {aside} | sort -r | while read -r one; do
               [ \"$(zfs get -H -o value mounted \"$one\")\" = no ]
               folder=$(mktemp -d); zfs set mountpoint=$folder \"$one\"; zfs mount \"$one\" 2> /dev/null || true
               grep -rh . $folder || true; {}
             done",
            patiently("zfs unmount \"$one\"")
        );
        self.pools.sh(PRODUCTION, &script).lines().map(str::to_owned).collect()
    }

    fn files(&self, site: &str, command: &str) -> Files {
        let lines = self.pools.sh(site, &format!("{command} || true"));
        lines.lines().filter_map(|line| line.split_once(':')).map(|(path, text)| (path.into(), text.into())).collect()
    }

    /// Checks that a service found its files when it started.
    fn check_start(&self, at: usize) {
        let Service { name, site, files, .. } = &self.all[at];
        assert_eq!(self.files(site, &format!("cat /run/{name}")), *files, "{name} started on {site} with its files");
    }

    /// Checks that each service runs on its site with its files, and that it never started while it ran on the other.
    pub(crate) fn check(&self) {
        for Service { name, site, files, .. } in &self.all {
            assert_eq!(self.files(site, &format!("grep -r . /srv/{name}")), *files, "the files of {name} on {site}");
            let mut log = Vec::new();
            for host in [PRODUCTION, STANDBY] {
                let said = self.pools.sh(host, &format!("cat /run/{name}.log || true; ls /run/{name} || true"));
                assert_eq!(said.ends_with(name), host == *site, "{name} runs on {site} alone");
                let events = said.lines().filter_map(|line| line.split_once('.'));
                log.extend(events.map(|(time, verb)| (time.to_owned(), host, verb == "start")));
            }
            log.sort();
            let mut running = BTreeSet::new();
            for (_, host, is_start) in &log {
                let _ = if *is_start { running.insert(host) } else { running.remove(host) };
                assert!(running.len() < 2, "{name} ran on both sites: {log:?}");
            }
        }
    }
}
