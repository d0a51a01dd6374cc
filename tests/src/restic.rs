//! The current restic on lab hosts, and repositories that open quickly.

use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::cache::cached_folder;
use crate::programs::{install_programs, programs};
use crate::sshd::SshHost;
use crate::tools::{feed, must, put, read, text};

/// Replaces Debian's restic on a host with the current one. The host must be on.
///
/// # Panics
///
/// When it can't be installed.
pub fn install_restic(host: &SshHost) {
    install_programs(host, "restic", &["restic"]);
}

/// Creates an empty repository with a [cheap key](cheapen_restic_key). For a folder on a host, pass [`SshHost::path`].
///
/// # Panics
///
/// When the folder can't be written.
pub fn create_restic_repository(folder: &Path, password: &str) {
    let inputs = read(&programs("restic").join("installed")) + password;
    let empty = cached_folder("restic", &inputs, |repository| {
        restic(repository, password, &["init"]);
        cheapen_restic_key(repository, password);
    });
    must(&["cp", "-aT", text(&empty), text(folder)]);
}

/// Replaces the key of a repository with one that has the same password and the lowest costs of scrypt.
///
/// restic chooses costs that take half a second at each of its starts, which would be most of the time of a test. It has no option for them.
///
/// # Panics
///
/// When the password doesn't open the repository.
pub fn cheapen_restic_key(repository: &Path, password: &str) {
    let (salt, nonce) = ([1; 64], [2; 16]);
    let master = restic(repository, password, &["cat", "masterkey", "--no-lock"]);
    let costs = "-kdfopt n:2 -kdfopt r:1 -kdfopt p:1";
    let secrets = format!("-kdfopt hexpass:{} -kdfopt hexsalt:{}", hex::encode(password), hex::encode(salt));
    let derived = openssl(&format!("kdf -binary -keylen 64 {costs} {secrets} SCRYPT"), b"");
    let [cipher_key, mac_k, mac_r] = [&derived[..32], &derived[32..48], &derived[48..]].map(hex::encode);
    // A sealed key is the nonce, the AES-256-CTR ciphertext, and its Poly1305-AES.
    let ciphertext =
        openssl(&format!("enc -aes-256-ctr -K {cipher_key} -iv {}", hex::encode(nonce)), master.as_bytes());
    let pad = hex::encode(openssl(&format!("enc -aes-128-ecb -nopad -K {mac_k}"), &nonce));
    let mac = openssl(&format!("mac -binary -macopt hexkey:{mac_r}{pad} POLY1305"), &ciphertext);
    let base64 = |bytes: &[u8]| Value::from(String::from_utf8_lossy(&openssl("base64 -A", bytes)).trim());
    let sealed = [&nonce[..], &ciphertext, &mac].concat();
    let key =
        json!({ "kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": base64(&salt), "data": base64(&sealed) }).to_string();

    let keys = repository.join("keys");
    std::fs::remove_dir_all(&keys).expect("a repository has keys");
    put(&keys.join(hex::encode(Sha256::digest(&key))), key, 0o400);
}

fn restic(repository: &Path, password: &str, args: &[&str]) -> String {
    let (program, variable) = (programs("restic").join("bin/restic"), format!("RESTIC_PASSWORD={password}"));
    must(&[&["env", &variable, text(&program), "--no-cache", "--repo", text(repository)], args].concat())
}

fn openssl(words: &str, input: &[u8]) -> Vec<u8> {
    let output = feed(&std::iter::once("openssl").chain(words.split(' ')).collect::<Vec<_>>(), input);
    assert!(output.status.success(), "openssl {words}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}
