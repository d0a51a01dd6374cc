//! The real sops, with an age key.

use std::process::Command;

use crate::env::TestEnv;
use crate::outcome::Outcome;
use crate::programs::programs;

impl TestEnv {
    /// Puts sops on the `PATH`, and a new age key where sops looks for it.
    ///
    /// # Panics
    ///
    /// When the key can't be made.
    #[must_use]
    pub fn with_sops(mut self) -> Self {
        self.path.push(programs("sops").join("bin"));
        let folder = self.xdg().join("config/sops/age");
        std::fs::create_dir_all(&folder).expect("a fresh directory can be written to");
        Outcome::of(Command::new("age-keygen").arg("-o").arg(folder.join("keys.txt"))).ok();
        self
    }

    /// Writes a file as sops encrypts it for the key of [`Self::with_sops`], and returns its content. `format` is one
    /// of sops' input types.
    pub fn encrypt(&self, name: &str, format: &str, options: &[&str], plain: &str) -> String {
        let identity = self.xdg().join("config/sops/age/keys.txt");
        let recipient = Outcome::of(Command::new("age-keygen").arg("-y").arg(identity)).ok().stdout;
        let mut sops = Command::new(programs("sops").join("bin/sops"));
        sops.args(["encrypt", "--age", recipient.trim(), "--input-type", format, "--output-type", format]);
        let encrypted = Outcome::of(sops.args(options).arg(self.write(name, plain))).ok().stdout;
        self.write(name, &encrypted);
        encrypted
    }
}
