//! Expands `~`, `%` tokens and `${...}` variables.

use sha1::Digest as _;

use crate::config::LocalUser;
use crate::config::error::TokenError;

/// The values of the tokens for one host.
#[derive(Debug, Clone, Copy)]
pub struct Tokens<'a> {
    /// The local user, for `~`, `%d` and `%u`.
    pub local: &'a LocalUser,
    /// The resolved host name, for `%h`.
    pub host: &'a str,
    /// The name as it was typed, for `%n`, and for `%k` if there is no alias.
    pub typed: &'a str,
    /// The remote login name, for `%r`.
    pub user: &'a str,
    /// The port, for `%p`.
    pub port: u16,
    /// The `HostKeyAlias`, for `%k`.
    pub alias: Option<&'a str>,
}

/// Expands the tokens and variables in a value, and a leading `~`.
///
/// # Errors
///
/// Fails on an unknown token or an unset variable.
pub fn expand(value: &str, tokens: &Tokens<'_>) -> Result<String, TokenError> {
    let mut out = String::new();
    let mut rest = value;
    if rest == "~" || rest.starts_with("~/") {
        out.push_str(&tokens.local.home.to_string_lossy());
        rest = &rest[1..];
    }
    while let Some((before, (name, after))) =
        rest.split_once("${").and_then(|(before, named)| Some((before, named.split_once('}')?)))
    {
        out.push_str(&tokens.percent(before)?);
        let variable = std::env::var(name).map_err(|_| TokenError::UnsetVariable(name.to_owned()))?;
        out.push_str(&variable);
        rest = after;
    }
    Ok(out + &tokens.percent(rest)?)
}

impl Tokens<'_> {
    /// Expands only the `%` tokens. This is for text that a shell reads, which expands the rest itself.
    pub(crate) fn percent(&self, value: &str) -> Result<String, TokenError> {
        let mut out = String::new();
        let mut rest = value;
        while let Some((before, after)) = rest.split_once('%') {
            out.push_str(before);
            let token = after.chars().next().ok_or(TokenError::TrailingPercent)?;
            out.push_str(&self.known(token).ok_or(TokenError::Unknown(token))?);
            rest = &after[token.len_utf8()..];
        }
        Ok(out + rest)
    }

    fn known(&self, token: char) -> Option<String> {
        let here = || {
            let name = runbook_files::read_to_string("/proc/sys/kernel/hostname");
            name.ok().or_else(|| std::env::var("HOSTNAME").ok()).unwrap_or_default().trim().to_owned()
        };
        Some(match token {
            '%' => "%".to_owned(),
            'd' => self.local.home.to_string_lossy().into_owned(),
            'u' => self.local.user.clone(),
            'i' => rustix::process::getuid().as_raw().to_string(),
            'h' => self.host.to_owned(),
            'n' => self.typed.to_owned(),
            'k' => self.alias.unwrap_or(self.typed).to_owned(),
            'r' => self.user.to_owned(),
            'p' => self.port.to_string(),
            'l' => here(),
            'L' => here().split('.').next().unwrap_or_default().to_owned(),
            'C' => hex::encode(sha1::Sha1::digest(format!("{}{}{}{}", here(), self.host, self.port, self.user))),
            _ => return None,
        })
    }
}
