//! Packages for Debian, Ubuntu and Raspberry Pi OS.
//!
//! `dpkg-deb` writes the archive. This module only lays out the files and the control file, which needs no crate.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{ends_well, say};

/// What goes into a package.
pub(crate) struct Package<'a> {
    /// As Debian calls the machine: "amd64".
    pub(crate) architecture: &'a str,
    pub(crate) version: &'a str,
    /// The program.
    pub(crate) program: &'a Path,
    /// Man pages and completions, as they lie below `/usr/share`.
    pub(crate) share: &'a Path,
    /// Where the package goes.
    pub(crate) out: &'a Path,
}

impl Package<'_> {
    pub(crate) fn file_name(&self) -> String {
        format!("runbook_{}_{}.deb", self.version, self.architecture)
    }

    /// Lays its files out in a folder, and packs them.
    pub(crate) fn make(&self, scratch: &Path) -> bool {
        let file = self.out.join(self.file_name());
        let root = scratch.join(format!("deb-{}", self.architecture));
        if let Err(error) = self.lay_out(&root) {
            say(&format!("{}: {error}", root.display()));
            return false;
        }
        // xz: dpkg of every supported release reads it.
        let mut build = Command::new("dpkg-deb");
        ends_well(build.args(["--root-owner-group", "-Zxz", "--build"]).arg(&root).arg(&file))
    }

    fn lay_out(&self, root: &Path) -> io::Result<()> {
        if root.exists() {
            fs::remove_dir_all(root)?;
        }
        for folder in ["DEBIAN", "usr/bin", "usr/share/doc/runbook"] {
            fs::create_dir_all(root.join(folder))?;
        }
        fs::copy(self.program, root.join("usr/bin/runbook"))?;
        copy_all(self.share, &root.join("usr/share"))?;
        let licenses = ["LICENSE-APACHE", "LICENSE-MIT"].map(fs::read_to_string);
        let licenses = licenses.into_iter().collect::<io::Result<Vec<_>>>()?;
        fs::write(root.join("usr/share/doc/runbook/copyright"), licenses.join("\n\n"))?;
        let bytes = size(root)?;
        fs::write(root.join("DEBIAN/control"), self.control(bytes))
    }

    fn control(&self, bytes: u64) -> String {
        format!(
            "Package: runbook\nVersion: {}\nArchitecture: {}\nMaintainer: the authors of runbook <runbook@localhost>\nInstalled-Size: {}\n\
             Section: admin\nPriority: optional\nRecommends: openssh-client\nDescription: disaster recovery for homelabs\n \
             Carries out runbooks: TOML files whose steps bring hosts and clusters back.\n",
            self.version,
            self.architecture,
            bytes.div_ceil(1024),
        )
    }
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for path in entries(from)? {
        let to = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() { copy_all(&path, &to)? } else { fs::copy(&path, &to).map(drop)? }
    }
    Ok(())
}

fn size(folder: &Path) -> io::Result<u64> {
    entries(folder)?.iter().map(|path| if path.is_dir() { size(path) } else { Ok(path.metadata()?.len()) }).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_holds_the_program_and_its_pages() {
        let scratch = tempfile::tempdir().expect("there is room");
        let at = |name: &str| scratch.path().join(name);
        std::env::set_current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).expect("the repository is here");
        fs::write(at("program"), "#!/bin/sh\n").expect("a folder of our own");
        crate::dist::write_share(&at("share")).expect("a folder of our own");
        let (program, share) = (at("program"), at("share"));
        let package =
            Package { architecture: "arm64", version: "1.2.3", program: &program, share: &share, out: scratch.path() };
        assert!(package.make(&at("work")));
        let said = |args: &[&str]| {
            let output = Command::new("dpkg-deb").args(args).arg(at("runbook_1.2.3_arm64.deb")).output();
            String::from_utf8(output.expect("dpkg-deb is there").stdout).expect("is text")
        };
        assert_eq!(said(&["--show", "--showformat=${Package} ${Version} ${Architecture}"]), "runbook 1.2.3 arm64");
        let files = said(&["--contents"]);
        for file in [
            "./usr/bin/runbook",
            "./usr/share/man/man1/runbook.1",
            "./usr/share/man/man1/runbook-plugin-verify.1",
            "./usr/share/bash-completion/completions/runbook",
            "./usr/share/zsh/vendor-completions/_runbook",
            "./usr/share/fish/vendor_completions.d/runbook.fish",
        ] {
            assert!(files.lines().any(|line| line.ends_with(file) && line.contains("root/root")), "{file}: {files}");
        }
    }
}
