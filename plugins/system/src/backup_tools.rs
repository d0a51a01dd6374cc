//! `backup-tools`: a restic that is new enough, and the programs that minimal systems lack for it.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::upgrade::install;

const LOOK: &str = include_str!("../scripts/backup-tools.sh");
const GET: &str = include_str!("../scripts/restic-get.sh");

/// The release of restic that takes the place of an old one.
const VERSION: &str = "0.18.1";

/// Its builds: the name from `uname -m`, restic's name, and the line of the release's SHA256SUMS.
const BUILDS: [(&str, &str, &str); 2] = [
    ("x86_64", "amd64", "680838f19d67151adba227e1570cdd8af12c19cf1735783ed1ba928bc41f363d"),
    ("aarch64", "arm64", "87f53fddde38764095e9c058a3b31834052c37e5826d2acf34e18923c006bd45"),
];

/// The inputs.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The repository. One on SFTP needs `ssh`, and one behind HTTPS needs certificates.
    repository: Option<Text>,
    /// Its further variables. A login in RESTIC_REST_USERNAME needs restic 0.17.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// Requires restic 0.17, which a repair needs.
    #[input(default = false)]
    repair: bool,
    /// Also installs what the sandbox of `compose/prove` needs.
    #[input(default = false)]
    sandbox: bool,
    /// Another address of restic, compressed with bzip2. By default, that of its release 0.18.1.
    #[input(pattern = "^https?://[^\\s]+$")]
    url: Option<String>,
    /// The SHA-256 of the file at `url`. By default, that of the release.
    #[input(pattern = "^[0-9a-fA-F]{64}$")]
    sha256: Option<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let look = machine.cmd(["sh", "-c", LOOK, "backup-tools"]).privileged().reads(["package", "path:/usr"]);
    let found = look.observe()?.ok()?.lines();
    let oldest = if wanted.repair || wanted.env.contains_key("RESTIC_REST_USERNAME") { 17 } else { 14 };
    let is_old = !found.first().is_some_and(|line| runbook_backup_core::is_at_least(line, oldest));
    let repository = wanted.repository.as_ref().map(Text::to_string).unwrap_or_default();
    let is_https =
        repository.contains("https:") || ["s3:", "b2:", "gs:", "azure:"].iter().any(|it| repository.starts_with(it));
    let needs = [
        ("ssh", "openssh-client", repository.starts_with("sftp:")),
        ("certificates", "ca-certificates", is_old || is_https && !repository.contains("http:")),
        ("ip", "iproute2", wanted.sandbox),
        ("pivot_root", "util-linux-extra", wanted.sandbox),
        ("curl", "curl", is_old),
        ("bzip2", "bzip2", is_old),
    ];
    let missing = needs.into_iter().filter(|(name, _, is_needed)| *is_needed && !found.iter().any(|it| it == name));
    let purpose = if is_old {
        format!("there is no restic 0.{oldest} or newer, and getting one needs packages")
    } else {
        "backups need packages".to_owned()
    };
    install(&machine, &Vec::from_iter(missing.map(|(_, package, _)| package))).context(purpose)?;
    if !is_old {
        return Ok(());
    }

    let arch = machine.facts()?.arch;
    let build = BUILDS.into_iter().find(|(name, ..)| *name == arch);
    let release = format!("https://github.com/restic/restic/releases/download/v{VERSION}/restic_{VERSION}_linux");
    let url = wanted.url.or(build.map(|(_, name, _)| format!("{release}_{name}.bz2")));
    let sha256 = wanted.sha256.or(build.map(|(.., sum)| sum.to_owned()));
    let (url, sha256) =
        url.zip(sha256).context(format!("restic is too old: give `url` and `sha256` of one for {arch}"))?;
    let get = machine.cmd(["sh", "-e", "-c", GET, "restic-get", &url, &sha256.to_ascii_lowercase()]).privileged();
    let change =
        get.change(format!("install {url} as /usr/local/bin/restic, since there is no restic 0.{oldest} or newer"));
    change.harmless().alters(["path:/usr/local/bin/restic"]).run().map(drop)
}
