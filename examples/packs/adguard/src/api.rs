//! The part of AdGuard Home's HTTP API that deals with DNS rewrites.

use runbook_sdk::prelude::*;
use runbook_sdk::{Http, Response, Sent};

/// One answer for one domain.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Rewrite {
    pub(crate) domain: String,
    pub(crate) answer: String,
    /// Versions before 0.107.68 can't disable a rewrite, and leave this out.
    pub(crate) enabled: Option<bool>,
}

/// The addresses with which the server answers a query for IPv4 addresses, according to its rewrites.
#[derive(Deserialize)]
struct HostCheck {
    ip_addrs: Option<Vec<String>>,
}

/// A server, and the machine from which it is reached.
pub(crate) struct Server<'a> {
    pub(crate) machine: Machine,
    pub(crate) url: &'a str,
    pub(crate) user: &'a str,
    pub(crate) password: &'a Text,
}

impl Server<'_> {
    /// Returns the rewrites of a domain, in the server's order.
    pub(crate) fn rewrites(&self, domain: &str) -> Result<Vec<Rewrite>> {
        let all: Vec<Rewrite> = self.accepted(self.request("GET", "rewrite/list").look()?)?.json()?;
        Ok(all.into_iter().filter(|rewrite| rewrite.domain == domain).collect())
    }

    /// Returns the IPv4 addresses that the rewrites in effect give a domain.
    pub(crate) fn addresses(&self, domain: &str) -> Result<Vec<String>> {
        let check: HostCheck = self.accepted(self.check_host(domain).look()?)?.json()?;
        Ok(check.ip_addrs.unwrap_or_default())
    }

    pub(crate) fn add(&self, rewrite: &Rewrite) -> Result<()> {
        self.change(rewrite, "add", "delete")
    }

    pub(crate) fn delete(&self, rewrite: &Rewrite) -> Result<()> {
        self.change(rewrite, "delete", "add")
    }

    fn change(&self, rewrite: &Rewrite, verb: &str, inverse: &str) -> Result<()> {
        let Rewrite { domain, answer, enabled } = rewrite;
        let body = json!({ "domain": domain, "answer": answer, "enabled": enabled.unwrap_or(true) }).to_string();
        let post = |verb: &str| {
            let request = self.request("POST", &format!("rewrite/{verb}"));
            request.header("Content-Type", "application/json").body(body.as_str())
        };
        let sent = post(verb)
            .change(format!("{verb} the rewrite {domain} -> {answer}"))
            .undo(&post(inverse))
            // The list is no use as the state: a rewrite that is added again goes to its end.
            .checked_by(&self.check_host(domain))
            .alters(["adguard"])
            .send()?;
        if let Sent::Done(response) = sent {
            drop(self.accepted(response)?);
        }
        Ok(())
    }

    fn check_host(&self, domain: &str) -> Http<'_> {
        self.request("GET", &format!("filtering/check_host?name={domain}"))
    }

    fn request(&self, method: &str, path: &str) -> Http<'_> {
        self.machine.http(method, format!("{}/control/{path}", self.url)).login(self.user, self.password.clone())
    }

    /// Fails unless the response is a success.
    fn accepted(&self, response: Response) -> Result<Response> {
        if matches!(response.status, 401 | 403) {
            fail!("AdGuard Home at {} refuses the login of {}: check `user` and `password`", self.url, self.user);
        }
        response.ok()
    }
}
