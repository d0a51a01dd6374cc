//! Compares what a version of UniFi needs with what a machine has or can get.
//!
//! The ranges are those of UniFi's release notes for 7.5, 8.1 and 9.0, and of the packages 9.0.108 and 10.1.85. They give early
//! and clear refusals. apt has the last word, when `download` lets it resolve the package's own dependencies.

use runbook_sdk::prelude::*;

use crate::facts::Site;
use crate::plan::Repository;
use crate::version::{Series, Version};

const OFFERS: &str = include_str!("../scripts/offers.sh");

/// The software that a machine can install.
#[derive(Debug, Clone, Default)]
pub(crate) struct Offers {
    /// The `ID` in /etc/os-release.
    pub(crate) system: String,
    /// The `VERSION_ID` there.
    pub(crate) release: String,
    /// The versions of Java. It's empty if apt has no lists yet.
    pub(crate) java: Vec<u32>,
    pub(crate) mongodb: Option<Series>,
}

impl Offers {
    pub(crate) fn read(machine: &Machine) -> Result<Self> {
        let facts = machine.facts()?;
        let script = machine.cmd(["sh", "-c", OFFERS, "offers"]).privileged().reads(["package", "path:/var/lib/apt"]);
        let text = script.observe()?.ok().context("the controller needs a system with apt")?.text();
        Ok(Self::parse(&facts.os_id, &facts.os_version, &text))
    }

    /// Parses the output of `offers.sh`.
    pub(crate) fn parse(system: &str, release: &str, text: &str) -> Self {
        let number = |name: &str| name.split(|c: char| !c.is_ascii_digit()).find_map(|run| run.parse().ok());
        Self {
            system: system.to_owned(),
            release: release.to_owned(),
            java: text.lines().filter(|line| !line.starts_with("mongodb")).filter_map(number).collect(),
            mongodb: text.lines().find_map(|line| Series::parse(line.strip_prefix("mongodb ")?)),
        }
    }

    /// Returns the repository that MongoDB's makers have for this system.
    fn repository(&self, series: Series, architecture: &str) -> Option<Repository> {
        let release: u32 = self.release.split('.').next()?.parse().ok()?;
        let suite = match (self.system.as_str(), architecture, release, series) {
            ("debian", "amd64", 11, Series(7, 0)) => "bullseye",
            ("debian", "amd64", 12.., Series(7 | 8, 0)) => "bookworm",
            ("ubuntu", "amd64" | "arm64", 20..22, Series(7 | 8, 0)) => "focal",
            ("ubuntu", "amd64" | "arm64", 24.., Series(8, 0)) => "noble",
            ("ubuntu", "amd64" | "arm64", 22.., Series(7 | 8, 0)) => "jammy",
            _ => return None,
        };
        Some(Repository { system: self.system.clone(), suite: suite.to_owned(), series: series.to_string() })
    }
}

fn newest_mongodb(version: Version) -> Option<Series> {
    match (version.0, version.1) {
        (..7, _) | (7, ..5) => Some(Series(3, 6)),
        (7, _) | (8, 0) => Some(Series(4, 4)),
        (8, _) => Some(Series(7, 0)),
        (9 | 10, _) => Some(Series(8, 0)),
        _ => None,
    }
}

/// Returns the versions of Java that UniFi runs with, or none if they aren't known.
fn java(version: Version) -> &'static [u32] {
    match (version.0, version.1) {
        (7, 5..) | (8, _) => &[17],
        (9, _) | (10, 0) => &[17, 21],
        (10, _) => &[25],
        _ => &[],
    }
}

pub(crate) fn require_java(version: Version, site: &Site, offers: &Offers) -> Result<()> {
    let needed = java(version);
    let join = |all: &[u32], word: &str| all.iter().map(u32::to_string).collect::<Vec<_>>().join(word);
    ensure!(
        needed.is_empty() || offers.java.is_empty() || needed.iter().any(|one| offers.java.contains(one)),
        "UniFi {version} needs Java {}, but apt on {} only knows Java {}. Run `apt-get update` there, add the repository of \
         Adoptium's Temurin, or take another machine",
        join(needed, " or "),
        site.name,
        join(&offers.java, ", ")
    );
    Ok(())
}

/// Chooses the MongoDB that UniFi gets on a machine, and the repository to add for it. If there is a choice, it's `preferred`.
pub(crate) fn choose_mongodb(
    version: Version,
    site: &Site,
    offers: &Offers,
    preferred: Option<Series>,
) -> Result<(Series, Option<Repository>)> {
    let name = &site.name;
    let from_makers = |series| Some((series, Some(offers.repository(series, &site.architecture)?)));
    // MongoDB's SERVER-121912.
    let crashes = |series: Series| series >= Series(8, 0) && (vec![6, 19]..vec![7, 0, 14]).contains(&site.kernel);
    let preferred = preferred.filter(|series| !crashes(*series));
    let known = site.mongodb.or(offers.mongodb).map(|series| (series, None));
    let Some((series, repository)) = known.or_else(|| from_makers(preferred?)).or_else(|| from_makers(Series(7, 0)))
    else {
        fail!(
            "MongoDB has no packages for {} {} on {}. Install a MongoDB on {name} yourself, or take another machine",
            offers.system,
            offers.release,
            site.architecture
        );
    };
    ensure!(
        !crashes(series),
        "MongoDB {series} crashes on the kernel of {name}, as on all from 6.19 to 7.0.13. Take another kernel, or MongoDB 7.0"
    );
    if let Some(newest) = newest_mongodb(version).filter(|newest| series > *newest) {
        fail!(
            "UniFi {version} works with MongoDB up to {newest}, but on {name} it would get {series}. Choose a newer version of \
             UniFi, such as 9.0.114, or install MongoDB {newest} there"
        );
    }
    ensure!(
        site.mongodb.is_some() || series < Series(5, 0) || site.has_modern_processor,
        "the processor of {name} is too old for MongoDB 5 and newer. Install MongoDB 4.4 there, or take another machine"
    );
    Ok((series, repository))
}
