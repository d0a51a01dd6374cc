//! Facts about the machines that may run the controller.

use runbook_sdk::prelude::*;

use crate::controller::{DATA, Page, SERVICE};
use crate::version::{Series, Version};

const FACTS: &str = include_str!("../scripts/facts.sh");

/// The packages that have MongoDB's server.
const MONGODB: [&str; 6] =
    ["mongodb-org-server", "mongodb-server-core", "mongodb-server", "mongodb-10gen", "mongod-amd64", "mongod-armv8"];

/// A machine that answers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Site {
    pub(crate) name: String,
    pub(crate) architecture: String,
    /// The first three numbers of its kernel's version.
    pub(crate) kernel: Vec<u32>,
    /// True if the processor has the instructions that MongoDB 5 and newer need.
    pub(crate) has_modern_processor: bool,
    pub(crate) unifi: Option<Version>,
    /// True if the installation of the package was interrupted.
    pub(crate) is_half_installed: bool,
    pub(crate) mongodb: Option<Series>,
    /// The controller's answer, if its service runs.
    pub(crate) page: Option<Page>,
    pub(crate) is_enabled: bool,
    pub(crate) free_kib: u64,
    /// The size of the controller's data, if there are any.
    pub(crate) data_kib: Option<u64>,
    pub(crate) is_linked: bool,
    pub(crate) is_mounted: bool,
}

impl Site {
    /// Parses the output of `facts.sh`. A controller that runs is silent until it has been asked.
    pub(crate) fn parse(name: &str, text: &str) -> Result<Self> {
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        let has = |word: &str| text.lines().any(|line| line == word);
        let size = |text: &str| text.parse().ok().context(format!("{name} gives no size for /var/lib/unifi"));
        let package = |package: &str| {
            let (status, version) = value(&format!("package {package}"))?.split_once(' ')?;
            (!["not-installed", "config-files"].contains(&status)).then_some((status, version))
        };
        let page = match value("active").unwrap_or_default() {
            "inactive" | "failed" => None,
            "active" | "activating" | "reloading" | "deactivating" => Some(Page::Silent("it's starting".to_owned())),
            _ => fail!("systemd on {name} doesn't say whether the controller runs"),
        };
        let unifi = package("unifi");
        let version = |text| Version::parse(text).context(format!("{name} has the unknown version {text:?} of UniFi"));
        Ok(Self {
            name: name.to_owned(),
            architecture: value("architecture").unwrap_or_default().to_owned(),
            kernel: value("kernel")
                .unwrap_or_default()
                .split(['.', '-', '+'])
                .take(3)
                .map_while(|it| it.parse().ok())
                .collect(),
            has_modern_processor: has("modern-processor"),
            unifi: unifi.map(|(_, text)| version(text)).transpose()?,
            is_half_installed: unifi.is_some_and(|(status, _)| status != "installed"),
            mongodb: MONGODB.into_iter().find_map(|one| Series::parse(package(one)?.1)),
            page,
            is_enabled: value("enabled") == Some("enabled"),
            free_kib: size(value("free").unwrap_or_default())?,
            data_kib: value("data").map(size).transpose()?,
            is_linked: has("link"),
            is_mounted: has("mount"),
        })
    }

    fn read(machine: &Machine, patience: Period) -> Result<Self> {
        let facts = machine.cmd(["sh", "-c", FACTS, "facts"]).privileged().reads([SERVICE, DATA, "package"]);
        let mut site = Self::parse(&machine.name(), &facts.observe()?.ok()?.text())?;
        if site.page.is_some() {
            // A plan can't wait. After any wait that fails, the last answer counts.
            let waited = Page::wait(machine, patience).if_known().ok().flatten();
            site.page = Some(waited.map_or_else(|| Page::read(machine), Ok)?);
        }
        Ok(site)
    }

    /// True if a controller runs here that has settings, or may have some.
    pub(crate) fn is_running(&self) -> bool {
        self.page.as_ref().is_some_and(|page| *page != Page::Setup)
    }

    /// True if a stopped controller would start at the next boot. A machine that the controller has left doesn't start it.
    pub(crate) fn is_asleep(&self) -> bool {
        self.page.is_none() && self.is_enabled
    }
}

/// All machines that may run the controller.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) sites: Vec<Site>,
    /// The names of those that don't answer, each with the error.
    pub(crate) silent: Vec<(String, String)>,
}

impl Survey {
    pub(crate) fn read(machines: &[Machine], patience: Period) -> Result<Self> {
        let mut survey = Self::default();
        for machine in machines {
            match Site::read(machine, patience) {
                Ok(site) => survey.sites.push(site),
                Err(error) if error.kind() == Kind::Unreachable => {
                    survey.silent.push((machine.name(), error.message().to_owned()));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(survey)
    }

    pub(crate) fn those(&self, are: impl Fn(&Site) -> bool) -> Vec<&Site> {
        self.sites.iter().filter(|site| are(site)).collect()
    }
}

pub(crate) fn names(sites: &[&Site]) -> Vec<String> {
    sites.iter().map(|site| site.name.clone()).collect()
}

/// Finds the machine with this name.
pub(crate) fn machine<'a>(machines: &'a [Machine], name: &str) -> Result<&'a Machine> {
    machines.iter().find(|one| one.name() == name).context(format!("{name} isn't one of the step's machines"))
}
