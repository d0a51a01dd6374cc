//! Resolves names from a machine.

use std::sync::Arc;

use runbook_model::call::{CallError, Command};
use runbook_traits::backend::CallContext;

use crate::machine::commands::SourceOpener;
use crate::machine::{Machine, RunAs};
use crate::net::dns::{self, RecordType};
use crate::net::{host_and_port, tools};
use crate::protocol::item::JobItem;
use crate::shell::pool::Lane;

/// The number of times that a query is sent to a DNS server that doesn't answer.
const QUERY_ATTEMPTS: usize = 2;

/// Sends one DNS query. The arguments are the server (empty for the machine's own), the port, and the query as octal
/// escapes.
const SEND_QUERY: &str = include_str!("../sh/net-dns.sh");

/// Resolves a name from a machine. The list is empty if the name has no records of that type.
pub(crate) async fn resolve(
    machine: &Arc<Machine>,
    name: &str,
    record_type: &str,
    server: Option<&str>,
    sources: &dyn SourceOpener,
    ctx: &CallContext,
) -> Result<Vec<String>, CallError> {
    let record = RecordType::named(record_type)?;
    let id = rand::random::<u16>();
    let question = dns::question(id, name, record)?;
    let (host, port) = match server {
        Some(server) => host_and_port(server, 53)
            .ok_or_else(|| CallError::Invalid(format!("`{server}` is no address of a DNS server")))?,
        None => (String::new(), 53),
    };

    let database = match record_type.to_ascii_uppercase().as_str() {
        "A" => Some("ahostsv4"),
        "AAAA" => Some("ahostsv6"),
        _ => None,
    };

    if let Some(database) = database.filter(|_| server.is_none())
        && tools(machine, ctx).await?.has("getent")
    {
        let argv = ["getent", database, name].map(str::to_owned).to_vec();
        let output =
            machine.run_pipeline(&[Command { argv, ..Command::default() }], Lane::Read, None, sources, ctx).await?;
        let mut found = Vec::new();
        for address in output.stdout.lossy().lines().filter_map(|line| line.split_whitespace().next()) {
            if !address.starts_with("::ffff:") && !found.iter().any(|known| known == address) {
                found.push(address.to_owned());
            }
        }
        if !found.is_empty() {
            return Ok(found);
        }
        // getent doesn't distinguish a missing record from a silent server, so ask the server directly.
    }

    let escaped = question.iter().fold(String::new(), |out, byte| out + &format!("\\{byte:03o}"));
    let arguments = [host.clone(), port.to_string(), escaped].map(String::into_bytes).to_vec();
    let server_name = if host.is_empty() { format!("the DNS server of {}", machine.name) } else { host };
    let mut why = "no answer".to_owned();

    for _ in 0..QUERY_ATTEMPTS {
        let item = || JobItem::script(format!("asking {server_name} for {name}"), SEND_QUERY, arguments.clone());
        let answer = machine.script(RunAs::Login, Lane::Read, item, ctx, &[]).await?;
        if answer.is_empty() {
            continue;
        }
        match dns::answers(id, record, &answer) {
            Ok(values) => return Ok(values),
            Err(error) => why = error.to_string(),
        }
    }
    Err(CallError::Unreachable(format!("asked {server_name} from {} for {record_type} of {name}: {why}", machine.name)))
}
