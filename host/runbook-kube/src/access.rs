//! Describes how the inventory reaches a cluster, and loads its kubeconfig. A kubeconfig from another machine is
//! untrusted.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use kube::Config;
use kube::config::{ExecInteractiveMode, KubeConfigOptions, Kubeconfig, KubeconfigError};
use runbook_model::call::{CallError, SourceRef};
use runbook_traits::backend::CallContext;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::proxy::Proxy;

/// Provides the kubeconfigs of the clusters in the inventory.
#[async_trait]
pub trait KubeconfigSource: Send + Sync {
    /// Returns the access data of a cluster. It is called at the cluster's first use, and again after a connection
    /// failure.
    ///
    /// # Errors
    ///
    /// Fails if there is no kubeconfig: the cluster is unknown, the file is missing, or its host doesn't answer.
    async fn kubeconfig(&self, cluster: &str, ctx: &CallContext) -> Result<ClusterAccess, CallError>;
}

/// The kubeconfig and connection settings of one cluster.
#[derive(Clone)]
pub struct ClusterAccess {
    /// The text of the kubeconfig.
    pub kubeconfig: String,
    /// The origin of that text.
    pub origin: Origin,
    /// The context to use. The default is the kubeconfig's current context.
    pub context: Option<String>,
    /// The URL of the API server. It overrides the one in the kubeconfig.
    pub server: Option<String>,
    /// The UID that the cluster's kube-system namespace must have.
    pub uid: Option<String>,
    /// Opens the connections to the API server. `None` connects directly.
    pub via: Option<Arc<dyn Dial>>,
}

/// The origin of a kubeconfig, which decides how far it is trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The user's own file. It may refer to other files (relative to itself) and to credential programs.
    File(PathBuf),
    /// A machine, named here for messages. Its kubeconfig may not refer to files or programs on the controller.
    Machine(String),
}

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens TCP connections from another machine, for example through SSH.
#[async_trait]
pub trait Dial: Send + Sync {
    /// Connects to a host. Its name is resolved on the other machine.
    ///
    /// # Errors
    ///
    /// Fails if no connection can be made.
    async fn dial(&self, host: &str, port: u16) -> io::Result<Box<dyn Stream>>;
}

/// Reads source files from machines of the inventory.
#[async_trait]
pub trait SourceReader: Send + Sync {
    /// Opens a source file for reading from its start.
    ///
    /// # Errors
    ///
    /// Fails if the file can't be read.
    async fn open(&self, source: &SourceRef, ctx: &CallContext)
    -> Result<Box<dyn AsyncRead + Send + Unpin>, CallError>;
}

/// Returns the names of the contexts in a kubeconfig.
///
/// # Errors
///
/// Fails if the text isn't a kubeconfig.
pub fn contexts(kubeconfig: &str) -> Result<Vec<String>, String> {
    let kubeconfig = Kubeconfig::from_yaml(kubeconfig).map_err(|error| describe_parse_error(&error))?;
    Ok(kubeconfig.contexts.into_iter().map(|context| context.name).collect())
}

/// Describes a parse error without quoting the file. The parser's own message shows the lines around the mistake, which
/// may contain tokens and keys.
fn describe_parse_error(error: &KubeconfigError) -> String {
    let KubeconfigError::Parse(error) = error else { return error.to_string() };
    match error.location() {
        Some(place) => format!("there is a mistake at line {}, column {}", place.line(), place.column()),
        None => "it is not the YAML of a kubeconfig".to_owned(),
    }
}

/// Parses the kubeconfig, and returns the client configuration and the proxy that it names.
pub(crate) async fn config(access: &ClusterAccess) -> Result<(Config, Option<Proxy>), CallError> {
    let broken = |error: &dyn std::fmt::Display| {
        CallError::Invalid(format!("the kubeconfig from {} cannot be used: {error}", access.origin))
    };
    let mut kubeconfig = Kubeconfig::from_yaml(&access.kubeconfig).map_err(|e| broken(&describe_parse_error(&e)))?;
    match &access.origin {
        Origin::File(path) => resolve_paths(&mut kubeconfig, path.parent().unwrap_or(Path::new("."))),
        Origin::Machine(_) => reject_local_references(&kubeconfig).map_err(|e| broken(&e))?,
    }

    for user in kubeconfig.auth_infos.iter_mut().filter_map(|user| user.auth_info.as_mut()) {
        // Prefer the token file, as kubectl does: the file gets renewed, while an inline token goes stale.
        if user.token_file.as_ref().is_some_and(|file| !file.is_empty()) {
            user.token = None;
        }
    }

    let users = kubeconfig.auth_infos.iter().filter_map(|user| user.auth_info.as_ref());
    let keys = users.flat_map(|user| [&user.token_file, &user.client_certificate, &user.client_key]);
    let authorities = kubeconfig.clusters.iter().filter_map(|it| Some(&it.cluster.as_ref()?.certificate_authority));
    for file in keys.chain(authorities).flatten() {
        runbook_files::check_size(file).map_err(|error| broken(&format_args!("{file}: {error}")))?;
    }

    let context = access.context.clone().or_else(|| kubeconfig.current_context.clone());
    let proxy = context.as_deref().and_then(|context| proxy_of(&kubeconfig, context));
    let proxy = proxy.map(|url| Proxy::parse(&url)).transpose().map_err(|e| broken(&e))?;
    for cluster in kubeconfig.clusters.iter_mut().filter_map(|cluster| cluster.cluster.as_mut()) {
        cluster.proxy_url = None;
    }

    let names = kubeconfig.contexts.iter().map(|c| c.name.as_str()).collect::<Vec<_>>().join(", ");
    let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options)
        .await
        .map_err(|e| broken(&format_args!("{e} (contexts in it: {names})")))?;
    if let Some(server) = &access.server {
        config.cluster_url = server
            .parse()
            .map_err(|e| CallError::Invalid(format!("`server = {server:?}` of the cluster is not a URL: {e}")))?;
    }

    // Ignore proxies from the environment. A home cluster is seldom behind one, and the environment must not affect a
    // run.
    config.proxy_url = None;
    // We retry requests ourselves, within the call's deadline.
    config.default_retry = false;
    Ok((config, proxy))
}

/// Merges several kubeconfigs as kubectl does: the first file that sets a value wins. All paths in the result are
/// absolute.
///
/// # Errors
///
/// Names the file that can't be parsed, and the reason.
pub fn join_kubeconfigs(files: &[(PathBuf, String)]) -> Result<String, CallError> {
    let mut all = Kubeconfig::default();
    for (file, text) in files {
        let broken = |error: KubeconfigError| {
            CallError::Invalid(format!(
                "the kubeconfig from {} cannot be used: {}",
                file.display(),
                describe_parse_error(&error)
            ))
        };
        let mut one = Kubeconfig::from_yaml(text).map_err(broken)?;
        resolve_paths(&mut one, file.parent().unwrap_or(Path::new(".")));
        all = all.merge(one).map_err(broken)?;
    }
    // JSON is valid YAML.
    serde_json::to_string(&all)
        .map_err(|error| CallError::Invalid(format!("the kubeconfigs cannot be joined: {error}")))
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Machine(name) => write!(f, "host {name}"),
        }
    }
}

fn proxy_of(kubeconfig: &Kubeconfig, context: &str) -> Option<String> {
    let context = kubeconfig.contexts.iter().find(|c| c.name == context)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|c| c.name == context.cluster)?.cluster.as_ref()?;
    cluster.proxy_url.clone().filter(|url| !url.is_empty())
}

/// Makes the paths in the user's own kubeconfig absolute, as kubectl does, and forbids credential programs to prompt.
fn resolve_paths(kubeconfig: &mut Kubeconfig, dir: &Path) {
    let absolute = |path: &mut Option<String>| {
        if let Some(text) = path
            && Path::new(text.as_str()).is_relative()
        {
            *text = dir.join(text.as_str()).to_string_lossy().into_owned();
        }
    };
    for cluster in kubeconfig.clusters.iter_mut().filter_map(|c| c.cluster.as_mut()) {
        absolute(&mut cluster.certificate_authority);
    }
    for user in kubeconfig.auth_infos.iter_mut().filter_map(|u| u.auth_info.as_mut()) {
        absolute(&mut user.client_certificate);
        absolute(&mut user.client_key);
        absolute(&mut user.token_file);
        if let Some(exec) = &mut user.exec {
            if exec.command.as_ref().is_some_and(|command| command.contains('/')) {
                absolute(&mut exec.command);
            }
            // The progress display would hide a login prompt, and the run would hang.
            exec.interactive_mode = Some(ExecInteractiveMode::Never);
        }
    }
}

/// The error for a kubeconfig from another machine that refers to a file or program on the controller.
#[derive(Debug, thiserror::Error)]
#[error(
    "{key} of {entry} names something on this machine, and a kubeconfig from another machine may not; \
     copy it to a file here if you trust it"
)]
struct LocalReferenceError {
    key: &'static str,
    entry: String,
}

/// Rejects references to local files and programs. A machine that supplies a kubeconfig must not be able to run
/// programs or read files on the controller.
fn reject_local_references(kubeconfig: &Kubeconfig) -> Result<(), LocalReferenceError> {
    let refuse = |key, entry: &str| Err(LocalReferenceError { key, entry: entry.to_owned() });
    for named in &kubeconfig.clusters {
        if named.cluster.as_ref().is_some_and(|c| c.certificate_authority.is_some()) {
            return refuse("certificate-authority", &named.name);
        }
    }
    for named in &kubeconfig.auth_infos {
        let Some(user) = &named.auth_info else { continue };
        for (what, set) in [
            ("exec", user.exec.is_some()),
            ("auth-provider", user.auth_provider.is_some()),
            ("tokenFile", user.token_file.is_some()),
            ("client-certificate", user.client_certificate.is_some()),
            ("client-key", user.client_key.is_some()),
        ] {
            if set {
                return refuse(what, &named.name);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(user: &str, origin: Origin) -> ClusterAccess {
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
             clusters: [{{name: k, cluster: {{server: 'http://10.0.0.1:6443'}}}}]\n\
             users: [{{name: u, user: {user}}}]\n\
             contexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n"
        );
        ClusterAccess { kubeconfig, origin, context: None, server: None, uid: None, via: None }
    }

    #[tokio::test]
    async fn a_foreign_kubeconfig_gets_no_power_here() {
        for user in [
            "{exec: {apiVersion: client.authentication.k8s.io/v1, command: /bin/sh}}",
            "{tokenFile: /etc/shadow}",
            "{client-key: /home/me/.ssh/id_ed25519}",
            "{auth-provider: {name: gcp, config: {cmd-path: /bin/sh}}}",
        ] {
            let error = config(&access(user, Origin::Machine("n1".into()))).await.err();
            assert!(
                matches!(&error, Some(CallError::Invalid(text))
                    if text.contains("host n1") && text.contains("may not")),
                "{user}: {error:?}"
            );
        }
        assert!(config(&access("{token: t}", Origin::Machine("n1".into()))).await.is_ok());
    }

    #[tokio::test]
    async fn own_files_are_relative_to_the_kubeconfig() {
        let config = config(&access("{tokenFile: token}", Origin::File("/home/me/.kube/config".into()))).await;
        assert_eq!(config.expect("loads").0.auth_info.token_file.as_deref(), Some("/home/me/.kube/token"));
    }

    #[tokio::test]
    async fn a_token_file_counts_more_than_a_token_beside_it() {
        let both = access("{token: stale, tokenFile: fresh}", Origin::File("/home/me/.kube/config".into()));
        let user = config(&both).await.expect("loads").0.auth_info;
        assert!(user.token.is_none() && user.token_file.is_some());
    }

    #[tokio::test]
    async fn several_files_are_read_as_one() {
        let first = access("{tokenFile: token}", Origin::File("/a/config".into())).kubeconfig;
        let second =
            first.replace("name: u,", "name: v,").replace("user: u}", "user: v}").replace("name: c,", "name: d,");
        let files = [(PathBuf::from("/a/config"), first), (PathBuf::from("/b/config"), second)];
        let joined = join_kubeconfigs(&files).expect("both are good");
        for (context, token) in [(None, "/a/token"), (Some("d"), "/b/token")] {
            let mut access = access("{}", Origin::File("/a/config".into()));
            access.kubeconfig.clone_from(&joined);
            access.context = context.map(str::to_owned);
            assert_eq!(config(&access).await.expect("loads").0.auth_info.token_file.as_deref(), Some(token));
        }
        let broken = [(PathBuf::from("/x/config"), "clusters: 5".to_owned())];
        assert!(join_kubeconfigs(&broken).expect_err("is none").to_string().contains("/x/config"));
    }

    #[tokio::test]
    async fn errors_name_the_contexts_that_there_are() {
        let mut access = access("{token: t}", Origin::File("/x/config".into()));
        access.context = Some("prod".into());
        let text = config(&access).await.err().map(|e| e.to_string()).unwrap_or_default();
        assert!(text.contains("/x/config") && text.contains("prod") && text.contains("contexts in it: c"), "{text}");
    }

    #[tokio::test]
    async fn a_mistake_shows_nothing_that_stands_beside_it() {
        let broken = access("{token: {geheim: 1}}", Origin::File("/x/config".into()));
        let text = config(&broken).await.err().map(|e| e.to_string()).unwrap_or_default();
        assert!(text.contains("/x/config") && !text.contains("geheim"), "{text}");
        assert!(contexts(&broken.kubeconfig).is_err_and(|text| !text.contains("geheim")));
    }

    #[tokio::test]
    async fn the_server_can_be_replaced() {
        let mut access = access("{token: t}", Origin::File("/x/config".into()));
        access.server = Some("https://10.9.9.9:16443".into());
        assert_eq!(config(&access).await.expect("loads").0.cluster_url.to_string(), "https://10.9.9.9:16443/");
    }
}
