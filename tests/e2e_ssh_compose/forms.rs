//! Sets up the forms of `forms/` on a Docker host.

use runbook_tests::{DockerHost, LAB_REGISTRY};

use crate::oracle::Oracle;

/// The forms from which random hosts are built.
const RANDOM: [&str; 3] =
    [include_str!("forms/mounts.sh"), include_str!("forms/containers.sh"), include_str!("forms/databases.sh")];

const OTHERS: [&str; 4] = [
    include_str!("forms/helpers.sh"),
    include_str!("forms/real.sh"),
    include_str!("forms/applications.sh"),
    include_str!("forms/plain.sh"),
];

/// Lists the names of the forms for random hosts.
pub(crate) fn random_forms() -> Vec<&'static str> {
    let lines = RANDOM.into_iter().flat_map(str::lines);
    lines.filter_map(|line| line.strip_circumfix("form_", "() {")).collect()
}

/// One use of a form.
#[derive(Debug)]
pub(crate) struct Form {
    pub(crate) kind: &'static str,
    /// The name of its stack, or the beginning of the names of its stacks.
    pub(crate) name: String,
    /// The folder of all stacks.
    pub(crate) base: &'static str,
    /// The name of its Compose files.
    pub(crate) file: &'static str,
    /// True if even its plain containers have a network, which takes longer.
    pub(crate) networked: bool,
}

impl Form {
    pub(crate) fn plain(kind: &'static str) -> Self {
        Self { kind, name: kind.to_owned(), base: "/srv", file: "docker-compose.yml", networked: false }
    }

    /// Sets the form up, and returns its notes for the [`Oracle`].
    pub(crate) fn set_up(&self, docker: &DockerHost<'_>) -> String {
        let Self { kind, name, base, file, networked } = self;
        let network = if *networked { "" } else { ", network_mode: none" };
        let app = format!("image: \"{LAB_REGISTRY}/busy:1\"{network}");
        let variables = format!("NAME={name} BASE='{base}' FILE={file} APP='{app}' REGISTRY={LAB_REGISTRY}");
        with_functions(docker, &format!("{variables}\nform_{kind} 3>&1 >&2")) + "\n"
    }
}

/// Sets up forms under their own names in `/srv`.
pub(crate) fn set_up(docker: &DockerHost<'_>, kinds: &[&'static str]) -> Oracle {
    Oracle::new(docker, &kinds.iter().map(|kind| Form::plain(kind).set_up(docker)).collect::<String>())
}

/// Puts the functions of the forms on a host, outside of anything that is saved.
pub(crate) fn install_functions(host: &runbook_tests::SshHost) {
    host.machine().put("/usr/local/lib/forms.sh", OTHERS.concat() + &RANDOM.concat(), 0o644);
}

/// Runs a script of the login user that may call the functions of the forms.
pub(crate) fn with_functions(docker: &DockerHost<'_>, script: &str) -> String {
    let prelude = "COMPOSE=docker-compose SEPARATOR=_\n\
                   [ ! -e /usr/local/lib/docker/cli-plugins/docker-compose ] || COMPOSE='docker compose' SEPARATOR=-\n\
                   . /usr/local/lib/forms.sh";
    docker.sh(&format!("{prelude}\n{script}"))
}
