//! The images of `tests/images`, in the storage format of docker-registry. Each is built once, and its layer is never compressed or copied.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::cache::cached_folder;
use crate::programs::programs;
use crate::tools::{must, put, read, tests_dir, text};

/// Builds the image unless it's in the cache, and returns its folder.
fn build(image: &str) -> PathBuf {
    let set = match image {
        "mosquitto" => image,
        "gitea" | "mongodb" | "node-red" | "prometheus" | "syncthing" => "applications",
        _ => "databases",
    };
    let (recipes, prefix) = (tests_dir().join("images"), programs(set));
    let mut inputs: Vec<PathBuf> =
        recipes.read_dir().expect("it is part of the project").flatten().map(|entry| entry.path()).collect();
    inputs.sort();
    inputs.push(prefix.join("installed"));
    cached_folder(image, &inputs.iter().map(|file| read(file)).collect::<String>(), |folder| {
        must(&[text(&recipes.join("build")), image, text(&prefix), text(folder)]);
        let digest = must(&["openssl", "sha256", "-r", text(&folder.join("layer.tar"))]);
        put(&folder.join("digest"), &digest[..64], 0o644);
    })
}

/// Adds an image to the registry whose files are in `storage`, as `NAME:TAG`. A tag that exists gets the new meaning.
///
/// # Panics
///
/// When it can't be built.
pub fn publish(storage: &Path, image: &str, reference: &str) {
    let (name, tag) = reference.split_once(':').expect("the name of an image has a tag");
    let top = storage.join("docker/registry/v2");
    let blob = |digest: &str| top.join(format!("blobs/sha256/{}/{digest}/data", &digest[..2]));
    let link = |place: String, digest: &str| {
        put(&top.join(format!("repositories/{name}/{place}/link")), format!("sha256:{digest}"), 0o644);
    };
    let add_blob = |content: &str| {
        let digest = hex::encode(Sha256::digest(content));
        put(&blob(&digest), content, 0o644);
        digest
    };

    let built = build(image);
    let (layer, layer_digest) = (built.join("layer.tar"), read(&built.join("digest")));
    must(&["mkdir", "-p", text(&blob(&layer_digest).with_file_name(""))]);
    must(&["ln", "-sf", text(&layer), text(&blob(&layer_digest))]);
    let config = json!({
        "architecture": std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64"),
        "os": "linux",
        "config": serde_json::from_str::<Value>(&read(&built.join("config.json"))).expect("the recipe writes JSON"),
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{layer_digest}")] },
    });
    let config_digest = add_blob(&config.to_string());
    let descriptor = |kind: &str, digest: &str| {
        link(format!("_layers/sha256/{digest}"), digest);
        let size = blob(digest).metadata().expect("it was just added").len();
        json!({ "mediaType": format!("application/vnd.docker.{kind}"), "size": size, "digest": format!("sha256:{digest}") })
    };
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
        "config": descriptor("container.image.v1+json", &config_digest),
        "layers": [descriptor("image.rootfs.diff.tar", &layer_digest)],
    });
    let digest = add_blob(&manifest.to_string());
    link(format!("_manifests/revisions/sha256/{digest}"), &digest);
    link(format!("_manifests/tags/{tag}/current"), &digest);
}
