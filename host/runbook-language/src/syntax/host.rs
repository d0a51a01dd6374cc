//! The syntax of `[hosts.NAME]`.

use serde_json::Value;

use super::node::{Entry, Spanned, table_to_json, unspanned, unspanned_option};
use super::reporter::Reporter;
use super::table::{missing_key, table};
use super::value_type::{Field, ValueType};
use super::values::{ANY, IdMap, Integer, NAME_HELP, RequiredStr, Str, StrList, StrOrTable, is_name};
use crate::diagnostic::Diagnostic;
use crate::plan::{self, BecomeMethod, Transport};

table! {
    /// A host. The names of other hosts and of steps in it aren't resolved yet.
    struct Host("a host") {
        /// The way to reach the host: over SSH, as this machine itself, or only through its API.
        transport: Transport = Str.one_of(&TRANSPORTS),
        /// The host name or IP address.
        address: Option<Spanned<String>> = Str,
        /// Several host names or IP addresses, which are tried in this order.
        addresses: Vec<Spanned<String>> = StrList,
        /// The SSH port.
        port: Option<u16> = Integer::<u16>(1..=65_535),
        /// The user to log in as.
        user: Option<Spanned<String>> = Str,
        /// The path of the private key.
        identity_file: Option<Spanned<String>> = Str,
        /// A file of host keys to use instead of the user's.
        known_hosts: Option<Spanned<String>> = Str,
        /// The fingerprint of the only host key to accept: "SHA256:...".
        host_key: Option<Spanned<String>> = Str.and_then(check_host_key),
        /// The way to get root for changes that need it.
        elevation as "become": Become = elevation(),
        /// The login password for a server that takes no key, such as "{{ inputs.NAME }}".
        password: Option<Spanned<String>> = Str,
        /// The groups that the host belongs to.
        labels: Vec<Spanned<String>> = StrList.and_then(check_labels),
        /// Values that expressions can use as `host.vars.NAME`.
        vars: Vec<Entry> = IdMap("a var", ANY),
        /// The name of the jump host.
        jump: Option<Spanned<String>> = Str,
        /// The name of the host from which this host's API is reached.
        via: Option<Spanned<String>> = Str,
        /// The id of the step that creates the host.
        created_by: Option<Spanned<String>> = Str,
    }
}

table! {
    /// The `become` of a host.
    struct Become("`become`") {
        /// The program that gives root.
        method: BecomeMethod = RequiredStr("say how: `method = \"sudo\"`").one_of(&BECOME_METHODS),
        /// The password for that program, such as "{{ inputs.NAME }}".
        password: Option<Spanned<String>> = Str,
    }
}

const TRANSPORTS: [(&str, Transport); 3] =
    [("ssh", Transport::Ssh), ("local", Transport::Local), ("none", Transport::None)];

const BECOME_METHODS: [(&str, BecomeMethod); 4] = [
    ("sudo", BecomeMethod::Sudo),
    ("doas", BecomeMethod::Doas),
    ("su", BecomeMethod::Su),
    ("none", BecomeMethod::None),
];

/// The keys that are an error with any transport but SSH.
const SSH_KEYS: [&str; 6] = ["port", "identity_file", "known_hosts", "host_key", "jump", "password"];

impl Host {
    /// Converts the host to its form in a loaded runbook.
    pub(crate) fn to_plan(&self, name: &str) -> plan::Host {
        plan::Host {
            name: name.to_owned(),
            addresses: self.all_addresses().map(|address| address.value.clone()).collect(),
            port: self.port,
            user: unspanned_option(&self.user),
            identity_file: unspanned_option(&self.identity_file),
            known_hosts: unspanned_option(&self.known_hosts),
            host_key: unspanned_option(&self.host_key),
            password: unspanned_option(&self.password).map(Value::String),
            jump: unspanned_option(&self.jump),
            elevation: plan::Become {
                method: self.elevation.method,
                password: unspanned_option(&self.elevation.password).map(Value::String),
            },
            labels: unspanned(&self.labels),
            vars: table_to_json(&self.vars),
            transport: self.transport,
            via: unspanned_option(&self.via),
            created_by: unspanned_option(&self.created_by),
        }
    }

    /// Returns all strings that may contain expressions.
    pub(crate) fn templates(&self) -> Vec<Spanned<String>> {
        let Self { user, identity_file, known_hosts, host_key, elevation, password, .. } = self;
        let optional = [user, identity_file, known_hosts, host_key, &elevation.password, password];
        let mut templates: Vec<_> = self.all_addresses().chain(optional.into_iter().flatten()).cloned().collect();
        for var in &self.vars {
            var.value.visit_strings("", &mut |_, node, text| {
                templates.push(Spanned::new(text.to_owned(), node.span.clone()));
            });
        }
        templates
    }

    fn all_addresses(&self) -> impl Iterator<Item = &Spanned<String>> {
        self.address.iter().chain(&self.addresses)
    }
}

/// The value type of `[hosts]`.
pub(super) fn hosts() -> impl ValueType<Output = Vec<Entry<Host>>> {
    IdMap("a host", Host::TABLE.and_then(check_host))
}

fn check_host(field: Field<'_>, host: Host) -> Option<Host> {
    let r = field.reporter;
    check_addresses(field, &host);

    if host.transport != Transport::Ssh {
        let transport = if host.transport == Transport::Local { "local" } else { "none" };
        for key in SSH_KEYS {
            if let Some(span) = host.spans.key(key) {
                let message = format!("`{key}` has no meaning with `transport = \"{transport}\"`");
                r.report(span, Diagnostic::error("conflict", message));
            }
        }
    }

    if let (BecomeMethod::Doas, Some(password)) = (host.elevation.method, &host.elevation.password) {
        let diagnostic = Diagnostic::error("conflict", "doas takes a password from a terminal only, and there is none")
            .help("allow `permit nopass USER as root` in the host's doas.conf, and leave `password` out");
        r.report(&password.span, diagnostic);
    }
    for password in host.elevation.password.iter().chain(&host.password) {
        warn_if_literal(r, password);
    }
    Some(host)
}

fn check_addresses(field: Field<'_>, host: &Host) {
    let r = field.reporter;
    let has_address = host.spans.key("address").is_some();
    if has_address && let Some(span) = host.spans.key("addresses") {
        let diagnostic = Diagnostic::error("conflict", "`address` and `addresses` cannot both be given");
        r.report(span, diagnostic.help("put all of them into `addresses`, in the order in which they are tried"));
    }

    for address in host.all_addresses().filter(|address| address.value.trim().is_empty()) {
        r.report(&address.span, Diagnostic::error("empty", "the address is empty"));
    }

    // An invalid address has its own error, and doesn't count as missing.
    let has_addresses = field.node.entry("addresses").is_some_and(|entry| !entry.value.is_empty_list());
    if host.transport == Transport::Ssh && !has_address && !has_addresses {
        let help =
            "say where it is reached: `address = \"192.168.1.10\"`; this machine itself is `transport = \"local\"`";
        field.report(missing_key(Host::TABLE.what, "address", help));
    }
}

fn warn_if_literal(r: &Reporter<'_>, password: &Spanned<String>) {
    if !password.value.contains("{{") {
        let diagnostic =
            Diagnostic::warning("secret-in-file", "the password stands in the file, readable by whoever can read it")
                .help("declare an input of type \"secret\" and write `password = \"{{ inputs.NAME }}\"`");
        r.report(&password.span, diagnostic);
    }
}

fn check_host_key(field: Field<'_>, key: Spanned<String>) -> Option<Spanned<String>> {
    if !key.value.starts_with("SHA256:") && !key.value.contains("{{") {
        let diagnostic = Diagnostic::error("bad-value", "`host_key` is not a fingerprint");
        field.report(diagnostic.help("it looks like \"SHA256:...\"; `ssh-keygen -lf` prints it"));
    }
    Some(key)
}

fn check_labels(field: Field<'_>, labels: Vec<Spanned<String>>) -> Option<Vec<Spanned<String>>> {
    for label in labels.iter().filter(|label| !is_name(&label.value)) {
        let diagnostic = Diagnostic::error("bad-id", format!("`{}` cannot be a label", label.value));
        field.reporter.report(&label.span, diagnostic.help(NAME_HELP));
    }
    Some(labels)
}

fn elevation() -> impl ValueType<Output = Become> {
    StrOrTable {
        string: Str.one_of(&BECOME_METHODS).and_then(|_, method| Some(Become { method, ..Become::default() })),
        table: Become::TABLE,
        expected: "a table",
    }
}
