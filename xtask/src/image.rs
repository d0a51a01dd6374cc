//! Builds the container image as an OCI archive, without a daemon. It has the program for amd64 and arm64.
//!
//! `tar`, `gzip` and `sha256sum` make the layers, and the rest is four small JSON files. The `ocidir` crate would write
//! those, but it needs OpenSSL, which `deny.toml` bans.
//!
//! `skopeo copy --all oci-archive:runbook-image.tar docker://REGISTRY/runbook:VERSION` publishes the image.
//! `ctr image import` and `podman load` take it as it is.

use std::fs;
use std::io::{Error, Result};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

/// The user that it runs as; the manifests of `runbook schedule --kubernetes` name it, too.
const USER: u32 = 65_532;

/// Authorities that the program trusts, from the package ca-certificates.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// A program, and what Debian and OCI call its machine.
pub(crate) struct Program<'a> {
    pub(crate) architecture: &'a str,
    pub(crate) file: &'a Path,
}

/// A blob as manifests refer to it.
struct Blob {
    digest: String,
    size: u64,
}

impl Blob {
    fn json(&self, kind: &str, more: &str) -> String {
        let Self { digest, size } = self;
        format!(
            "{{\"mediaType\":\"application/vnd.oci.image.{kind}\",\"digest\":\"sha256:{digest}\",\"size\":{size}{more}}}"
        )
    }
}

/// Writes the image of these programs to `out`; `scratch` is a folder for it on the way.
pub(crate) fn make(programs: &[Program<'_>], version: &str, scratch: &Path, out: &Path) -> Result<()> {
    if scratch.exists() {
        fs::remove_dir_all(scratch)?;
    }
    let layout = scratch.join("layout");
    let blobs = layout.join("blobs/sha256");
    fs::create_dir_all(&blobs)?;
    let mut manifests = Vec::new();
    for Program { architecture, file } in programs {
        let root = scratch.join(architecture);
        write_root(&root, file)?;
        let (plain, packed) =
            (scratch.join(format!("{architecture}.tar")), scratch.join(format!("{architecture}.tar.gz")));
        pack(&root, &plain)?;
        run(Command::new("sh").args(["-c", "gzip -n -9 < \"$0\" > \"$1\""]).arg(&plain).arg(&packed))?;
        let layer = keep(&packed, &blobs)?;
        let inside = sha256(&plain)?;
        let config = format!(
            "{{\"architecture\":\"{architecture}\",\"os\":\"linux\",\"config\":{{\"User\":\"{USER}:{USER}\",\
             \"Env\":[\"PATH=/usr/bin\",\"HOME=/home/runbook\",\"USER=runbook\"],\"Entrypoint\":[\"/usr/bin/runbook\"],\
             \"WorkingDir\":\"/home/runbook\"}},\"rootfs\":{{\"type\":\"layers\",\"diff_ids\":[\"sha256:{inside}\"]}}}}"
        );
        let config = keep_text(&config, scratch, &blobs)?;
        let manifest = format!(
            "{{\"schemaVersion\":2,\"mediaType\":\"application/vnd.oci.image.manifest.v1+json\",\"config\":{},\"layers\":[{}]}}",
            config.json("config.v1+json", ""),
            layer.json("layer.v1.tar+gzip", "")
        );
        let platform = format!(",\"platform\":{{\"architecture\":\"{architecture}\",\"os\":\"linux\"}}");
        manifests.push(keep_text(&manifest, scratch, &blobs)?.json("manifest.v1+json", &platform));
    }
    let index = format!(
        "{{\"schemaVersion\":2,\"mediaType\":\"application/vnd.oci.image.index.v1+json\",\"manifests\":[{}]}}",
        manifests.join(",")
    );
    // The second is for containerd, which else calls it after the day.
    let name = format!(
        ",\"annotations\":{{\"org.opencontainers.image.ref.name\":\"{version}\",\"io.containerd.image.name\":\"docker.io/library/runbook:{version}\"}}"
    );
    let index = keep_text(&index, scratch, &blobs)?.json("index.v1+json", &name);
    fs::write(layout.join("index.json"), format!("{{\"schemaVersion\":2,\"manifests\":[{index}]}}"))?;
    fs::write(layout.join("oci-layout"), "{\"imageLayoutVersion\":\"1.0.0\"}")?;
    pack(&layout, out)
}

fn write_root(root: &Path, program: &Path) -> Result<()> {
    for folder in ["usr/bin", "etc/ssl/certs", "home/runbook/.ssh", "home/runbook/.kube", "tmp", "state", "runbook"] {
        fs::create_dir_all(root.join(folder))?;
    }
    let to = root.join("usr/bin/runbook");
    fs::copy(program, &to)?;
    fs::set_permissions(&to, fs::Permissions::from_mode(0o755))?;
    fs::copy(AUTHORITIES, root.join(AUTHORITIES.trim_start_matches('/')))?;
    fs::write(root.join("etc/passwd"), format!("root:x:0:0::/:/\nrunbook:x:{USER}:{USER}::/home/runbook:/\n"))?;
    fs::write(root.join("etc/group"), format!("root:x:0:\nrunbook:x:{USER}:\n"))?;
    open_to_all(root)?;
    for folder in ["tmp", "state", "home/runbook"] {
        fs::set_permissions(root.join(folder), fs::Permissions::from_mode(0o1777))?;
    }
    Ok(())
}

/// All of it belongs to root, and is read by another user: whatever the umask of whoever makes the image.
fn open_to_all(root: &Path) -> Result<()> {
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX", "--"]).arg(root))
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status()?;
    if status.success() { Ok(()) } else { Err(Error::other(format!("{command:?} ended with {status}"))) }
}

/// The same files give the same archive.
fn pack(folder: &Path, to: &Path) -> Result<()> {
    let sorted = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "-cf"];
    run(Command::new("tar").args(sorted).arg(to).arg("-C").arg(folder).arg("."))
}

fn sha256(file: &Path) -> Result<String> {
    let output = Command::new("sha256sum").arg("--").arg(file).output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    said.split(' ')
        .next()
        .filter(|digest| digest.len() == 64)
        .map(str::to_owned)
        .ok_or_else(|| Error::other("sha256sum failed"))
}

fn keep(file: &Path, blobs: &Path) -> Result<Blob> {
    let digest = sha256(file)?;
    let size = fs::copy(file, blobs.join(&digest))?;
    Ok(Blob { digest, size })
}

fn keep_text(text: &str, scratch: &Path, blobs: &Path) -> Result<Blob> {
    let file = scratch.join("text");
    fs::write(&file, text)?;
    keep(&file, blobs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_names_only_what_is_in_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let program = folder.path().join("program");
        fs::write(&program, "#!").expect("it can be written to");
        let programs = ["amd64", "arm64"].map(|architecture| Program { architecture, file: &program });
        let out = folder.path().join("image.tar");
        make(&programs, "0.1.0", &folder.path().join("scratch"), &out).expect("it is made");
        let layout = folder.path().join("scratch/layout");
        let mut seen = fs::read_to_string(layout.join("index.json")).expect("it has an index");
        let mut found = 0;
        for _ in 0..10 {
            let digests: Vec<String> =
                seen.split("\"digest\":\"sha256:").skip(1).map(|rest| rest[..64].to_owned()).collect();
            seen.clear();
            for digest in digests {
                let file = layout.join("blobs/sha256").join(&digest);
                assert_eq!(sha256(&file).expect("it is there"), digest);
                seen += &String::from_utf8_lossy(&fs::read(&file).expect("it is there"));
                found += 1;
            }
        }
        // An index, two manifests, and two of each a configuration and a layer.
        assert_eq!(found, 7);
        assert!(out.exists());
    }

    #[test]
    fn another_user_reads_what_a_strict_umask_made() {
        let folder = tempfile::tempdir().expect("a folder");
        let (inner, file) = (folder.path().join("etc"), folder.path().join("etc/passwd"));
        fs::create_dir(&inner).expect("it is ours");
        fs::write(&file, "").expect("it is ours");
        let set = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
        set(&file, 0o600);
        set(&inner, 0o700);
        open_to_all(folder.path()).expect("it is ours");
        let mode = |path: &Path| fs::metadata(path).expect("it is there").permissions().mode() & 0o7777;
        assert_eq!([folder.path(), &inner, &file].map(mode), [0o755, 0o755, 0o644]);
    }
}
