//! `locale`: the language and the formats of a machine.

use runbook_sdk::prelude::*;

use crate::settings::edit_lines;

/// The locales that can be generated, each with its character set.
const SUPPORTED: &str = "/usr/share/i18n/SUPPORTED";

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The language, such as "en_US.UTF-8" or "C.UTF-8".
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.@-]*$")]
    lang: String,
    /// Whether it's the system's language. Otherwise, it's only available to programs that ask for it.
    #[input(default = true)]
    default: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let lang = wanted.lang;
    let os = machine.facts()?.os_id;
    if matches!(os.as_str(), "alpine" | "postmarketos") {
        invalid!("{} runs {os}, whose programs only speak English", machine.name());
    }
    // `locale -a` writes UTF-8 as utf8.
    let plain = |name: &str| name.to_lowercase().replace("utf-8", "utf8");
    let look = machine.cmd(["locale", "-a"]).reads(["path:/usr/lib/locale", "package"]).observe().if_known()?;
    let known = match look {
        Some(output) => output.ok()?.lines().iter().any(|name| plain(name) == plain(&lang)),
        None => false,
    };
    let has_list = machine.files().exists("/etc/locale.gen").if_known()? != Some(false);
    if !known && has_list {
        let line = match machine.files().read_text_if_found(SUPPORTED).if_known()?.flatten() {
            Some(all) => {
                let is_it =
                    |line: &&str| line.split_whitespace().next().is_some_and(|name| plain(name) == plain(&lang));
                // Some have no character set in their names, as "en_IN UTF-8".
                let is_short = |line: &&str| plain(&line.replacen(' ', ".", 1)) == plain(&lang);
                let line = all.lines().find(is_it).or_else(|| all.lines().find(is_short));
                line.context(format!("{SUPPORTED} on {} has no locale {lang}", machine.name()))?.trim().to_owned()
            }
            None => format!("{lang} {}", lang.split_once('.').map_or("ISO-8859-1", |(_, charset)| charset)),
        };
        edit_lines(&machine, "/etc/locale.gen", format!("list {lang}"), |mut lines| {
            match lines.iter().position(|known| known.trim_start_matches(['#', ' ']).trim_end() == line) {
                Some(place) => lines[place].clone_from(&line),
                None => lines.push(line.clone()),
            }
            lines
        })?;
        let make =
            machine.cmd(["locale-gen", "--keep-existing"]).privileged().change(format!("make {lang}")).harmless();
        make.alters(["path:/usr/lib/locale"]).run()?;
    }
    ensure!(
        known || has_list,
        "{} doesn't have {lang}: install the package locales, or its language pack",
        machine.name()
    );
    if !wanted.default {
        return Ok(());
    }
    let file = match os.as_str() {
        "debian" | "ubuntu" | "raspbian" | "linuxmint" | "pop" | "kali" | "devuan" => "/etc/default/locale",
        _ => "/etc/locale.conf",
    };
    edit_lines(&machine, file, format!("speak {lang}"), |mut lines| {
        let line = format!("LANG={lang}");
        match lines.iter().rposition(|line| line.trim_start().starts_with("LANG=")) {
            // Debian's installer quotes it.
            Some(place) if lines[place].trim().replace('"', "") == line => {}
            Some(place) => lines[place] = line,
            None => lines.push(line),
        }
        lines
    })
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Facts;
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn quotes_make_no_difference() {
        let [hostname, os_id, os_version, arch, boot_id] = ["n1", "debian", "12", "x86_64", "1"].map(str::to_owned);
        let facts = Facts { hostname, os_id, os_version, arch, boot_id };
        let node = fake::Machine::new("n1").facts(facts).answers(["locale", "-a"], "C\nen_US.utf8\n");
        let node = node.file("/etc/locale.gen", "").file("/etc/default/locale", "LANG=\"en_US.UTF-8\"\n");
        let mut world = World::new().machine(node);
        assert!(world.apply(converge, json!({ "lang": "en_US.UTF-8" })).changes.is_empty());
        assert_eq!(world.converges(converge, json!({ "lang": "C" })).summaries(), ["speak C"]);
    }
}
