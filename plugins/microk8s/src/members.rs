//! The members of the running datastore. dqlite keeps this list by itself, so it can differ from Kubernetes' nodes.

use runbook_sdk::prelude::*;

use crate::nodes::{Script, script};

const DQLITE: &str = include_str!("../scripts/dqlite.sh");
const MEMBERS: Script = ("members", DQLITE);
pub(crate) const REMOVE: Script = ("remove", DQLITE);
pub(crate) const REMOVED: Script = ("removed", DQLITE);

/// dqlite's number for the role of a voter. Stand-bys and spares have others.
const VOTER: u8 = 0;

/// A member of dqlite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DqliteMember {
    /// Its address and port, as dqlite lists them.
    pub(crate) endpoint: String,
    pub(crate) ip: String,
    pub(crate) is_voter: bool,
    /// True if it accepts connections.
    pub(crate) is_online: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    address: String,
    role: u8,
}

/// Asks a node of the control plane for the members. The list is empty if the cluster has another datastore.
pub(crate) fn members(machine: &Machine) -> Result<Vec<DqliteMember>> {
    let output = script(machine, MEMBERS, &[]).observe()?.ok().context("listing the members of dqlite")?;
    let listed: Option<Vec<Listed>> = output.json()?;
    let member = |Listed { address, role }| {
        let (ip, port) = split(&address).context(format!("dqlite lists {address:?}, which has no port"))?;
        let is_online = machine.tcp(ip, port, Period::seconds(3))?;
        Ok(DqliteMember { ip: ip.to_owned(), is_voter: role == VOTER, is_online, endpoint: address })
    };
    listed.into_iter().flatten().map(member).collect()
}

fn split(endpoint: &str) -> Option<(&str, u16)> {
    let (ip, port) = endpoint.rsplit_once(':')?;
    Some((ip.trim_matches(['[', ']']), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_split() {
        assert_eq!(split("192.0.2.1:19001"), Some(("192.0.2.1", 19001)));
        assert_eq!(split("[2001:db8::1]:19001"), Some(("2001:db8::1", 19001)));
        assert_eq!(split("192.0.2.1"), None);
    }
}
