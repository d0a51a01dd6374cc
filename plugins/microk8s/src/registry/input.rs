//! The inputs of `registry`, and their meaning.

use runbook_sdk::prelude::*;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Input {
    /// The registry as in the names of images: HOST:PORT, such as "registry.localdomain:32000".
    #[input(pattern = "^[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:[0-9]{1,5})?$")]
    endpoint: String,
    /// The registry uses plain http instead of https.
    #[input(default = false)]
    insecure: bool,
    /// https: the certificate authority of the registry, as PEM text, or as the absolute path of a file on the nodes.
    /// By default, the nodes' own authorities.
    #[input(min_length = 1)]
    ca: Option<String>,
    /// https: trusts any certificate. `false` undoes that. By default, the node's setting doesn't change.
    skip_verify: Option<bool>,
    /// The registry that this one mirrors, such as "docker.io". Its images are then looked for at `endpoint` first.
    /// Leave it out if the registry has its own images.
    #[input(pattern = "^[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:[0-9]{1,5})?$")]
    mirror_of: Option<String>,
    /// With `mirror_of`: the whole path of the mirror's API, if it has a prefix, such as "/v2/dockerhub".
    #[input(pattern = "^/[A-Za-z0-9._/-]*[A-Za-z0-9._-]$")]
    mirror_path: Option<String>,
    /// The operations that the node may use it for. By default, the node's setting doesn't change, and a new registry gets "pull" and
    /// "resolve".
    #[input(min_items = 1)]
    capabilities: Option<Vec<Capability>>,
    /// IP address of `endpoint`, for /etc/hosts on each node. Nodes pull images without the cluster's DNS. Leave it out
    /// if they can already resolve the name.
    #[input(pattern = "^[0-9a-fA-F.:]+$")]
    address: Option<String>,
    /// An image to pull as a test, such as "registry.localdomain:32000/chime:1". It's pulled after every change, and if
    /// the node doesn't have it yet. Choose a small one. By default, the step only checks that the registry answers.
    #[input(pattern = "^[^ \\t-][^ \\t]*$", min_length = 3)]
    pull: Option<String>,
    /// Namespace for the short-lived pod that pulls `pull`, if the step names a cluster.
    #[input(default = "default", min_length = 1)]
    namespace: String,
    /// How long pulling the image may take.
    #[input(default = "5m")]
    timeout: Period,
    /// Folder with MicroK8s' data on the nodes.
    #[input(default = "/var/snap/microk8s/current", format = "target-path", pattern = "^/.*[^/]$")]
    data_dir: String,
}

/// An operation that containerd may ask a registry for.
#[derive(Clone, Copy, Input)]
enum Capability {
    Pull,
    Resolve,
    Push,
}

impl Capability {
    /// As containerd's files call it.
    fn word(self) -> &'static str {
        match self {
            Self::Pull => "pull",
            Self::Resolve => "resolve",
            Self::Push => "push",
        }
    }
}

/// The authority that signed a registry's certificate.
#[derive(Debug, PartialEq)]
pub(super) enum Authority {
    /// A file on the nodes.
    Path(String),
    /// Its PEM text.
    Pem(String),
}

/// A registry, and how it is to be reached.
#[derive(Debug)]
pub(super) struct Registry {
    /// HOST:PORT, or HOST.
    pub(super) endpoint: String,
    /// Plain http.
    pub(super) insecure: bool,
    /// None: the node's own.
    pub(super) authority: Option<Authority>,
    /// Any certificate is trusted. None: as it is.
    pub(super) skip_verify: Option<bool>,
    /// The registry that it mirrors.
    pub(super) mirror_of: Option<String>,
    /// Path of the API at a mirror.
    pub(super) mirror_path: Option<String>,
    /// Of "pull", "resolve", "push". None: as they are.
    pub(super) capabilities: Option<Vec<String>>,
    /// For /etc/hosts.
    pub(super) address: Option<String>,
    /// Image for the proof.
    pub(super) pull: Option<String>,
    /// Of the pod that pulls.
    pub(super) namespace: String,
    /// Of the pull.
    pub(super) timeout: Period,
    /// MicroK8s' data on the node.
    pub(super) data_dir: String,
}

/// Where a registry's API is: that of docker.io lives under another name.
pub(super) fn original(host: &str) -> String {
    match host {
        "docker.io" => "https://registry-1.docker.io".to_owned(),
        host => format!("https://{host}"),
    }
}

/// Host and path of a URL: what stays the same with another scheme.
pub(super) fn place(url: &str) -> &str {
    url.rsplit("://").next().unwrap_or(url).trim_end_matches('/')
}

impl Registry {
    pub(super) fn new(input: Input) -> Result<Self> {
        let authority = input.ca.map(|ca| match ca.starts_with('/') {
            true => Authority::Path(ca),
            false => Authority::Pem(format!("{}\n", ca.trim())),
        });
        if matches!(&authority, Some(Authority::Pem(text)) if !text.contains("-----BEGIN CERTIFICATE-----")) {
            invalid!("`ca` is neither an absolute path nor a PEM text (-----BEGIN CERTIFICATE----- ...)");
        }
        if input.insecure && (authority.is_some() || input.skip_verify == Some(true)) {
            invalid!(
                "`insecure` means plain http, which has no certificates: leave out `ca` and `skip_verify`, or `insecure`"
            );
        }
        if input.mirror_path.is_some() && input.mirror_of.is_none() {
            invalid!("`mirror_path` is the path of a mirror: say with `mirror_of` what it mirrors");
        }
        let registry = Self {
            endpoint: input.endpoint,
            insecure: input.insecure,
            authority,
            skip_verify: input.skip_verify,
            mirror_of: input.mirror_of,
            mirror_path: input.mirror_path,
            capabilities: input.capabilities.map(|all| all.iter().map(|one| one.word().to_owned()).collect()),
            address: input.address,
            pull: input.pull,
            namespace: input.namespace,
            timeout: input.timeout,
            data_dir: input.data_dir,
        };
        if let Some(address) = &registry.address {
            if address.parse::<std::net::IpAddr>().is_err() {
                invalid!("`address` isn't an IP address: {address}");
            }
            let host = registry.host();
            if host.parse::<std::net::IpAddr>().is_ok() || host == "localhost" {
                invalid!("`address` is for names, and /etc/hosts can't redirect the endpoint {host}: leave it out");
            }
        }
        if let Some(image) = &registry.pull {
            let host = registry.namespace_host();
            let rest = image.strip_prefix(host).and_then(|rest| rest.strip_prefix('/')).unwrap_or_default();
            let last = rest.rsplit('/').next().unwrap_or_default();
            if rest.is_empty() || !last.contains([':', '@']) {
                invalid!("`pull` is an image of this registry, with its tag: {host}/NAME:TAG, not {image}");
            }
        }
        Ok(registry)
    }

    /// The endpoint without its port.
    pub(super) fn host(&self) -> &str {
        self.endpoint.split_once(':').map_or(self.endpoint.as_str(), |(host, _)| host)
    }

    /// The endpoint's port.
    pub(super) fn port(&self) -> u16 {
        let default = if self.insecure { 80 } else { 443 };
        self.endpoint.split_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(default)
    }

    /// True if the step accepts any certificate.
    pub(super) fn trusts_any(&self) -> bool {
        self.skip_verify == Some(true)
    }

    /// Returns the operations that a new host may be used for.
    pub(super) fn capabilities(&self) -> Vec<String> {
        self.capabilities.clone().unwrap_or_else(|| ["pull", "resolve"].map(str::to_owned).to_vec())
    }

    /// The URLs that images are asked for at, in this order.
    pub(super) fn endpoints(&self) -> Vec<String> {
        match self.mirror_of.as_deref() {
            None => vec![self.url()],
            Some(host) => vec![self.url(), original(host)],
        }
    }

    /// `http` or `https`.
    pub(super) fn scheme(&self) -> &'static str {
        if self.insecure { "http" } else { "https" }
    }

    /// The endpoint with its scheme.
    pub(super) fn url(&self) -> String {
        format!("{}://{}{}", self.scheme(), self.endpoint, self.mirror_path.as_deref().unwrap_or_default())
    }

    /// Returns the part before the first `/` of the images that are pulled from it.
    pub(super) fn namespace_host(&self) -> &str {
        self.mirror_of.as_deref().unwrap_or(&self.endpoint)
    }
}

#[cfg(test)]
pub(super) fn registry(with: Value) -> Result<Registry> {
    Registry::new(serde_json::from_value(with)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_makes_no_sense_is_refused() {
        let base = json!({ "endpoint": "registry.localdomain:32000" });
        assert!(registry(base.clone()).is_ok());
        for (more, word) in [
            (json!({ "insecure": true, "skip_verify": true }), "insecure"),
            (json!({ "ca": "certs/ca.crt" }), "PEM"),
            (json!({ "mirror_path": "/v2/x" }), "mirror_of"),
            (json!({ "address": "registry" }), "address"),
            (json!({ "endpoint": "10.0.0.1:5000", "address": "10.0.0.1" }), "for names"),
            (json!({ "pull": "docker.io/library/busybox:1" }), "pull"),
            (json!({ "pull": "registry.localdomain:32000/app" }), "tag"),
        ] {
            let mut with = base.clone();
            with.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let error = registry(with).unwrap_err();
            assert!(error.kind() == Kind::Invalid && error.message().contains(word), "{word}: {error}");
        }
    }

    #[test]
    fn endpoints_are_taken_apart() {
        let plain = registry(json!({ "endpoint": "r.lan", "insecure": true })).unwrap();
        assert_eq!((plain.host(), plain.port(), plain.url().as_str()), ("r.lan", 80, "http://r.lan"));
        let mirror = json!({ "endpoint": "r.lan:5000", "mirror_of": "docker.io", "mirror_path": "/v2/hub",
            "pull": "docker.io/library/busybox:1" });
        let mirror = registry(mirror).unwrap();
        assert_eq!((mirror.port(), mirror.url().as_str()), (5000, "https://r.lan:5000/v2/hub"));
        assert_eq!(mirror.namespace_host(), "docker.io");
    }
}
