//! Two sites for `runbooks/dr-site-*.toml`: a web server whose data are on ZFS, and a standby. The name server is bind9.

use runbook_tests::{LOGIN_FREE, MachineSpec, Outcome, Renderer, SshLab, System, apiserver_binds, tests_dir};

use crate::pools::Pools;

/// The recoveries, with their parts.
pub(crate) const FILES: [&str; 5] = [
    "dr-site-refresh.toml",
    "dr-site-activate.toml",
    "dr-site-failback.toml",
    "parts/standby.toml",
    "parts/site-proof.toml",
];

const SERVICE: &str = r#"
start = "setsid python3 -m http.server 8080 -d /srv/blog > /dev/null 2>&1 < /dev/null & echo $! > /run/blog"
stop = "kill $(cat /run/blog); rm /run/blog"
runs = "[ -e /run/blog ]"
"#;

const DNS: &str = r#"
include "/srv/dns/key";
controls {};
options { directory "/srv/dns"; listen-on { any; }; listen-on-v6 { none; }; recursion no; pid-file none; dnssec-validation no; };
zone "blog.test" { type master; file "/srv/dns/zone"; allow-update { key runbook; }; };
"#;

/// The standby's cluster and its PVCs.
pub(crate) struct Claims {
    /// Further entries of `data`.
    pub(crate) data: String,
    pub(crate) kubeconfig: String,
}

impl Claims {
    pub(crate) fn none() -> Self {
        Self { data: String::new(), kubeconfig: "none".to_owned() }
    }
}

pub(crate) struct Sites(pub(crate) Pools, pub(crate) Claims);

impl Sites {
    /// Production serves a page; at the standby there is an empty dataset for the service.
    pub(crate) fn new(claims: Claims) -> Self {
        let spec = MachineSpec { binds: apiserver_binds(), ..System::Debian12.into() };
        let it = Self(Pools::on(SshLab::start_on_lan_as(2, Renderer::Netplan, &spec)), claims);
        let pools = &it.0;
        pools.sh("h1", "zfs create -o mountpoint=/srv/blog tank/blog; echo one > /srv/blog/page");
        pools.sh(
            "h2",
            "zfs create tank/copies; zfs create tank/live; zfs create -o mountpoint=/srv/blog tank/live/blog",
        );
        let zone = format!(
            "@ 60 IN SOA ns root 1 60 60 60 60\n@ 60 IN NS ns\nns 60 IN A {0}\nwww 60 IN A 198.51.100.1\nwww 60 IN AAAA 2001:db8::1\n",
            it.at(2)
        );
        let dns = pools.lab.host("h2").machine();
        dns.put("/srv/dns/named.conf", DNS, 0o644);
        dns.put("/srv/dns/zone", zone, 0o644);
        pools.sh(
            "h2",
            "tsig-keygen runbook > /srv/dns/key; named -u root -c /srv/dns/named.conf > /srv/dns/log 2>&1 < /dev/null",
        );
        pools.env.write("key", pools.sh("h2", "cat /srv/dns/key"));
        for file in FILES {
            let text = std::fs::read_to_string(tests_dir().join("../runbooks").join(file)).expect("it is shipped");
            pools.env.write(file, text);
        }
        it.inventory(1);
        it.run(1, SERVICE_START);
        it
    }

    pub(crate) fn at(&self, host: u8) -> String {
        self.0.lab.lan().at(host).to_string()
    }

    pub(crate) fn run(&self, host: u8, line: &str) -> String {
        self.0.sh(&format!("h{host}"), line)
    }

    /// Both sites; the page is to answer at this one.
    pub(crate) fn inventory(&self, site: u8) {
        let host = |name: &str, host: u8, label: &str| {
            let lab = &self.0.lab;
            format!(
                "[hosts.{name}]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}\nhost_key = \"{}\"\n\
                 labels = [\"{label}\"]\n[hosts.{name}.vars]{SERVICE}public = {:?}\n",
                self.at(host),
                lab.identity(),
                lab.host(&format!("h{host}")).fingerprint(),
                public(host),
            )
        };
        let (production, standby) = (host("production", 1, "first-site"), host("standby", 2, "second-site"));
        let text = format!(
            "{production}\n{standby}\n\
             data = [{{ name = \"blog\", source = \"tank/blog\", copy = \"tank/copies/blog\", live = \"tank/live/blog\" }}{}]\n\
             [hosts.here]\ntransport = \"local\"\nlabels = [\"this-computer\"]\n[hosts.here.vars]\nurl = \"http://{}:8080/page\"\n\
             name = \"www.blog.test.\"\nzone = \"blog.test.\"\ndns = \"{}\"\nkey = {:?}\n\
             [clusters.standby]\nkubeconfig = \"{}\"\n",
            self.1.data,
            self.at(site),
            self.at(2),
            self.0.env.work().join("key"),
            self.1.kubeconfig,
        );
        self.0.env.write("dr-site.toml", text);
    }

    pub(crate) fn exec(&self, name: &str, more: &[&str]) -> Outcome {
        let file = format!("dr-site-{name}.toml");
        self.0.env.run(&[&["exec", &file], more].concat())
    }

    /// Returns the page of a site, and the addresses that the name leads to.
    pub(crate) fn page(&self, site: u8) -> (String, Vec<String>) {
        let look = |argv: &[&str]| self.0.env.other(argv).ok().stdout.trim().to_owned();
        let url = format!("http://{}:8080/page", self.at(site));
        let records =
            look(&["dig", "+short", &format!("@{}", self.at(2)), "www.blog.test", "A", "www.blog.test", "AAAA"]);
        (look(&["curl", "-sS", &url]), records.lines().map(str::to_owned).collect())
    }
}

/// Returns the addresses that are published for a site. Nothing is sent to them. Only production has one of IPv6.
pub(crate) fn public(site: u8) -> Vec<String> {
    [format!("198.51.100.{site}")].into_iter().chain((site == 1).then(|| "2001:db8::1".to_owned())).collect()
}

const SERVICE_START: &str =
    "setsid python3 -m http.server 8080 -d /srv/blog > /dev/null 2>&1 < /dev/null & echo $! > /run/blog";
