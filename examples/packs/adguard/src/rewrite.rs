//! The action `rewrite`: the answers of one domain.

use std::net::{IpAddr, Ipv4Addr};

use runbook_sdk::prelude::*;

use crate::api::{Rewrite, Server};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Input {
    /// Address of the web interface without a slash at the end, such as "http://192.168.1.2:3000".
    #[input(pattern = "^https?://[^?#]*[^/?#]$")]
    url: String,
    /// User of the web interface.
    user: String,
    /// That user's password.
    password: Text,
    /// The domain, such as "wiki.home.arpa" or "*.apps.home.arpa".
    #[input(pattern = "^([*][.])?[A-Za-z0-9_.-]+$")]
    domain: String,
    /// All of its answers: IP addresses, or another domain. Other answers of this domain are removed.
    #[input(default)]
    answers: Vec<String>,
    /// With "absent", all rewrites of the domain are removed.
    #[input(default = "present")]
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Input)]
enum State {
    /// The domain has these answers.
    Present,
    /// The domain has no rewrite.
    Absent,
}

impl Input {
    fn server(&self) -> Result<Server<'_>> {
        Ok(Server { machine: Machine::target("host")?, url: &self.url, user: &self.user, password: &self.password })
    }
}

pub(crate) fn converge(input: Input) -> Result<()> {
    match input.state {
        State::Present if input.answers.is_empty() => invalid!("give `answers`, or `state = \"absent\"`"),
        State::Absent if !input.answers.is_empty() => invalid!("`state = \"absent\"` takes no `answers`"),
        State::Present | State::Absent => {}
    }
    // The server keeps domains in lower case.
    let (server, domain) = (input.server()?, input.domain.to_lowercase());
    let (stale, missing) = difference(server.rewrites(&domain)?, &input.answers);
    for rewrite in stale.iter().rev() {
        server.delete(rewrite)?;
    }
    for answer in missing {
        server.add(&Rewrite { domain: domain.clone(), answer, enabled: Some(true) })?;
    }
    Ok(())
}

/// Checks that the server uses the IPv4 answers. It doesn't if rewrites are switched off as a whole.
pub(crate) fn verify(input: Input) -> Result<Vec<String>> {
    let wanted: Vec<&String> = input.answers.iter().filter(|answer| answer.parse::<Ipv4Addr>().is_ok()).collect();
    // An answer that is a domain takes precedence over addresses.
    if wanted.is_empty() || input.answers.iter().any(|answer| answer.parse::<IpAddr>().is_err()) {
        return Ok(Vec::new());
    }
    let used = input.server()?.addresses(&input.domain.to_lowercase())?;
    let problem = |answer| format!("{} doesn't resolve to {answer}: are DNS rewrites switched off?", input.domain);
    Ok(wanted.into_iter().filter(|answer| !used.contains(answer)).map(problem).collect())
}

/// Returns the rewrites to delete, and the answers to add afterwards.
///
/// The server can only append. So all rewrites from the first wrong one on are deleted, which lets an undo restore
/// their order.
fn difference(found: Vec<Rewrite>, answers: &[String]) -> (Vec<Rewrite>, Vec<String>) {
    // The server allows duplicates, and deletes them together.
    let mut kept: Vec<Rewrite> = Vec::new();
    for rewrite in found {
        if kept.iter().all(|earlier| earlier.answer != rewrite.answer) {
            kept.push(rewrite);
        }
    }
    let is_right = |rewrite: &&Rewrite| answers.contains(&rewrite.answer) && rewrite.enabled != Some(false);
    let stale = kept.split_off(kept.iter().take_while(is_right).count());
    let mut missing = Vec::new();
    for answer in answers {
        if !missing.contains(answer) && kept.iter().all(|rewrite| rewrite.answer != *answer) {
            missing.push(answer.clone());
        }
    }
    (stale, missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes and returns answers as letters. A capital letter is a disabled rewrite.
    fn changes(found: &str, wanted: &str) -> (String, String) {
        let rewrite = |letter: char| Rewrite {
            domain: "wiki.home.arpa".to_owned(),
            answer: letter.to_lowercase().to_string(),
            enabled: letter.is_uppercase().then_some(false),
        };
        let answers: Vec<String> = wanted.chars().map(String::from).collect();
        let (stale, missing) = difference(found.chars().map(rewrite).collect(), &answers);
        (stale.into_iter().map(|rewrite| rewrite.answer).collect(), missing.concat())
    }

    #[test]
    fn rewrites_are_kept_up_to_the_first_wrong_one() {
        for (found, wanted, deleted, added) in [
            ("", "aa", "", "a"),
            ("ab", "ba", "", ""),
            ("aa", "a", "", ""),
            ("ab", "ac", "b", "c"),
            ("ab", "b", "ab", "b"),
            ("A", "a", "a", "a"),
            ("aba", "", "ab", ""),
        ] {
            assert_eq!(changes(found, wanted), (deleted.to_owned(), added.to_owned()), "{found} to {wanted}");
        }
    }
}
