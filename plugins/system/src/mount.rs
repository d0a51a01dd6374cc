//! `mount`: a file system is mounted, now and after each boot.

use runbook_sdk::prelude::*;

use crate::settings::edit_lines;
use crate::{swap, undo};

pub(crate) const FSTAB: &str = "/etc/fstab";

/// Whether it is mounted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Input)]
pub(crate) enum State {
    /// It's mounted, also after a boot.
    #[default]
    Mounted,
    /// It has a line in /etc/fstab. Whether it's mounted now doesn't change.
    Listed,
    /// It isn't mounted. Its line in /etc/fstab stays.
    Unmounted,
    /// It isn't mounted, and has no line in /etc/fstab.
    Absent,
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Where to mount it. The folder is created if it doesn't exist. For swap, "none".
    #[input(pattern = "^(/[^\\r\\n]*|none|swap)$")]
    path: String,
    /// What to mount, such as "UUID=...", "/dev/sdb1" or "nas:/tank/media".
    #[input(pattern = "^[^\\s#][^\\s]*$")]
    source: Option<String>,
    /// Type of the file system, such as "ext4" or "nfs4".
    #[input(name = "type", pattern = "^[^\\s]+$")]
    kind: Option<String>,
    /// Mount options, as in /etc/fstab.
    #[input(default = "defaults", pattern = "^[^\\s]+$")]
    options: String,
    /// When it's checked at boot: 1 for the system disk, 2 for others, 0 for never.
    #[input(default = 0)]
    pass: u8,
    /// Whether it should be mounted.
    #[input(default = "mounted")]
    state: State,
}

/// Mounts what a line of fstab says.
pub(crate) const MOUNT: &str = include_str!("../scripts/mount.sh");

/// Whether something else is mounted there.
pub(crate) const OTHER: &str = include_str!("../scripts/mount-other.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    if wanted.kind.as_deref() == Some("swap") || !wanted.path.starts_with('/') {
        let (Some(source), None | Some("swap")) = (&wanted.source, wanted.kind.as_deref()) else {
            invalid!("the path \"none\" is for swap: give its `source`, and `type = \"swap\"`")
        };
        return swap::converge(&machine, source, &wanted.options, wanted.state);
    }
    let path = wanted.path.trim_end_matches('/').to_owned();
    ensure!(!path.is_empty(), "path: give a folder other than `/`");
    let line = match (&wanted.source, &wanted.kind, wanted.state) {
        (Some(source), Some(kind), State::Mounted | State::Listed) => {
            Some([source, &escaped(&path), kind, &wanted.options, "0", &wanted.pass.to_string()].join(" "))
        }
        (_, _, State::Mounted | State::Listed) => {
            invalid!("give `source` and `type`")
        }
        (_, _, State::Unmounted | State::Absent) => None,
    };
    let is_mounted = || machine.cmd(["mountpoint", "-q", &path]).reads([format!("mount:{path}")]);
    let run = |argv: &[&str]| machine.cmd(argv.iter().copied()).privileged();
    let mount = || run(&["sh", "-e", "-c", MOUNT, "mount", &path]);
    let alters = [format!("mount:{path}"), format!("path:{path}")];
    let files = machine.files();
    let fstab = files.read_text_if_found(FSTAB).if_known()?.flatten().unwrap_or_default();
    let old = fstab.lines().find(|line| mounts_at(line, &path)).map(str::to_owned);
    let differs = old.as_deref().map(fields) != line.as_deref().map(fields);
    let Some(line) = line else {
        let mounted = is_mounted().observe().if_known()?.is_none_or(|output| output.success());
        if mounted {
            run(&["umount", &path])
                .change(format!("unmount {path}"))
                .undo(mount())
                .checked_by(is_mounted())
                .alters(alters)
                .run()?;
        }
        if wanted.state == State::Absent && old.is_some() {
            let summary = format!("take {path} out of {FSTAB}");
            edit_lines(&machine, FSTAB, summary, |lines| lines.into_iter().filter(|l| !mounts_at(l, &path)).collect())?;
        }
        return Ok(());
    };
    let (now, new) = (old.as_deref().map(fields).unwrap_or_default(), fields(&line));
    let is_there =
        wanted.state == State::Mounted && is_mounted().observe().if_known()?.is_some_and(|output| output.success());
    if is_there {
        // Before the line is written: a second run would find that right, and the wrong disk mounted.
        let other = machine.cmd(["sh", "-c", OTHER, "other", new[1], new[0]]).privileged();
        let is_other = match other.reads([format!("mount:{path}")]).observe()?.code() {
            Some(0) => true,
            Some(1) => false,
            _ => !now.is_empty() && (now.first() != new.first() || now.get(2) != new.get(2)),
        };
        ensure!(
            !is_other,
            "something else is mounted at {path} on {}: unmount it first, with `state = \"unmounted\"`",
            machine.name()
        );
    }
    if files.stat(&path).if_known()?.flatten().is_none() {
        files.directory(&path).ensure()?;
    }
    if differs {
        edit_lines(&machine, FSTAB, format!("mount {path} with the system"), |mut lines| {
            match lines.iter().position(|line| mounts_at(line, &path)) {
                Some(place) => lines[place].clone_from(&line),
                None => lines.push(line.clone()),
            }
            lines
        })?;
    }
    if wanted.state == State::Listed {
        return Ok(());
    }
    let change = if is_there {
        let state = || undo::state(&machine, "mount-options", new[1]);
        let in_force = state().reads([format!("mount:{path}")]).observe()?.ok()?.lines();
        if (now.is_empty() || now.get(3) == new.get(3)) && are_in_force(&wanted.options, new[2], &in_force) {
            return Ok(());
        }
        let remount = |options: &str| run(&["mount", "-o", &format!("remount,{options}")]);
        let earlier = format!("{},{}", now.get(3).copied().unwrap_or("defaults"), all_flags(&in_force));
        let summary = format!("mount {path} with the options {}", wanted.options);
        // With the source, mount doesn't add the options of /etc/fstab, which are still the new ones then.
        let back = remount(&earlier).args([&unescaped(new[0]), &path]);
        remount(&wanted.options).arg(&path).change(summary).undo(back).guarded_by(state())
    } else {
        let change = mount().change(format!("mount {path}")).done_when(is_mounted());
        change.undo(run(&["umount", &path])).checked_by(is_mounted())
    };
    let Outcome::Done(output) = change.alters(alters).run_unjudged()? else { return Ok(()) };
    if differs && !output.success() {
        // A machine may not come up with a line that can't be mounted.
        edit_lines(&machine, FSTAB, format!("take the new line out of {FSTAB} again"), |lines| {
            lines.into_iter().filter_map(|other| if other == line { old.clone() } else { Some(other) }).collect()
        })?;
    }
    output.ok().map(drop)
}

/// The flags that the kernel lists for a mount, each with its opposite.
const FLAGS: [(&str, &str); 5] =
    [("ro", "rw"), ("nosuid", "suid"), ("nodev", "dev"), ("noexec", "exec"), ("noatime", "atime")];

/// True if a mount has the flags that the options name. It may have inherited others, as a bind mount does.
fn are_in_force(options: &str, kind: &str, in_force: &[String]) -> bool {
    let may_be_read_only =
        ["iso9660", "udf", "squashfs", "erofs"].contains(&kind) || options.split(',').any(|it| it.ends_with("bind"));
    FLAGS.iter().all(|(flag, opposite)| {
        let last = options.split(',').rfind(|option| option == flag || option == opposite);
        let wanted = last.map(|option| option == *flag).or((*flag == "ro" && !may_be_read_only).then_some(false));
        wanted.is_none_or(|wanted| wanted == in_force.iter().any(|it| it == flag))
    })
}

/// Returns options that set each flag as it is in force.
fn all_flags(in_force: &[String]) -> String {
    FLAGS.map(|(flag, opposite)| if in_force.iter().any(|it| it == flag) { flag } else { opposite }).join(",")
}

pub(crate) fn fields(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Whether a line of fstab is about this path.
fn mounts_at(line: &str, path: &str) -> bool {
    !line.trim_start().starts_with('#')
        && fields(line).get(1).is_some_and(|at| at.trim_end_matches('/') == escaped(path))
}

pub(crate) fn unescaped(field: &str) -> String {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\")
}

/// As fstab writes paths with spaces.
fn escaped(path: &str) -> String {
    path.replace('\\', "\\134").replace(' ', "\\040").replace('\t', "\\011")
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn a_disk_is_not_taken_for_another_one() {
        const OLD: &str = "/dev/sdb1 /srv/media ext4 defaults 0 0\n";
        let other = ["sh", "-c", OTHER, "other", "/srv/media", "UUID=7"];
        let nas = fake::Machine::new("nas")
            .directory("/srv/media")
            .file(FSTAB, OLD)
            .answers(["sh", "-c", "*", "mount-options", "/srv/media"], "rw")
            .answers(["mountpoint", "-q", "/srv/media"], "");
        let inputs = json!({ "path": "/srv/media", "source": "UUID=7", "type": "ext4" });
        let mut world = World::new().machine(nas.clone().answers(other, ""));
        for _ in 0..2 {
            let error = world.apply(converge, inputs.clone()).outputs.unwrap_err();
            assert!(error.message().starts_with("something else is mounted at /srv/media on nas"), "{error}");
        }
        assert_eq!(world.at("nas").text(FSTAB).as_deref(), Some(OLD));
        // The same one by another name.
        let mut world = World::new().machine(nas.fails(other, 1, ""));
        assert_eq!(world.converges(converge, inputs).summaries(), ["mount /srv/media with the system"]);
        assert_eq!(world.at("nas").text(FSTAB).as_deref(), Some("UUID=7 /srv/media ext4 defaults 0 0\n"));
    }

    #[test]
    fn what_cannot_be_mounted_is_not_left_for_the_next_boot() {
        for old in
            ["/dev/sda1 / ext4 defaults 0 1\n", "/dev/sda1 / ext4 defaults 0 1\n/dev/sdb1 /srv/media ext4 ro 0 0\n"]
        {
            let nas = fake::Machine::new("nas")
                .directory("/srv/media")
                .file(FSTAB, old)
                .fails(["mountpoint", "-q", "/srv/media"], 1, "")
                .fails(["sh", "-e", "-c", MOUNT, "mount", "/srv/media"], 32, "mount: /dev/sdz1 does not exist");
            let mut world = World::new().machine(nas);
            let inputs = json!({ "path": "/srv/media", "source": "/dev/sdz1", "type": "ext4" });
            let error = world.apply(converge, inputs).outputs.unwrap_err();
            assert!(error.message().contains("/dev/sdz1 does not exist"), "{error}");
            assert_eq!(world.at("nas").text(FSTAB).as_deref(), Some(old));
        }
    }

    #[test]
    fn a_line_is_found_by_its_path() {
        assert!(mounts_at("/dev/sdb1 /srv/my\\040data ext4 defaults 0 2", "/srv/my data"));
        assert!(mounts_at("nas:/tank\t/media/ nfs4 ro 0 0", "/media"));
        assert!(!mounts_at("# /dev/sdb1 /media ext4 defaults 0 2", "/media") && !mounts_at("", "/media"));
    }
}
