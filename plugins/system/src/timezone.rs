//! `timezone`: the time that a machine shows.

use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The time zone, such as "Europe/Berlin" or "UTC".
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_+-]*(/[A-Za-z0-9_+-]+)*$")]
    name: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let files = machine.files();
    let name = wanted.name;
    let zone = format!("/usr/share/zoneinfo/{name}");
    let is_zone = match files.read(&zone) {
        Err(error) if [Kind::NotFound, Kind::Invalid].contains(&error.kind()) => false,
        content => content.if_known()?.is_none_or(|content| content.starts_with(b"TZif")),
    };
    ensure!(
        is_zone,
        "{} doesn't know the time zone {name}: check its name, and that `tzdata` is installed",
        machine.name()
    );
    let link = files.stat("/etc/localtime").if_known()?.flatten().and_then(|stat| stat.link_target);
    // `timedatectl` makes a relative one, which means the same.
    if link.is_none_or(|link| link != format!("..{zone}")) {
        files.link("/etc/localtime", zone).ensure()?;
    }
    // Debian notes it there, too.
    if files.exists("/etc/timezone").if_known()? == Some(true) {
        files.file("/etc/timezone").text(format!("{name}\n")).ensure()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn a_relative_link_means_the_same() {
        for (link, changes) in
            [("../usr/share/zoneinfo/UTC", 0), ("/usr/share/zoneinfo/UTC", 0), ("../usr/share/zoneinfo/Etc/UTC", 1)]
        {
            let node = fake::Machine::new("n1").file("/usr/share/zoneinfo/UTC", "TZif").absent("/etc/timezone");
            let mut world = World::new().machine(node.link("/etc/localtime", link));
            assert_eq!(world.converges(converge, json!({ "name": "UTC" })).changes.len(), changes, "{link}");
        }
    }
}
