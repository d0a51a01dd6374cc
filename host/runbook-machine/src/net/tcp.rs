//! Checks whether a TCP port is reachable from a machine.

use std::sync::Arc;
use std::time::Duration;

use runbook_model::call::{CallError, Command};
use runbook_traits::backend::CallContext;

use crate::machine::Machine;
use crate::machine::commands::SourceOpener;
use crate::net::{host_and_port, tools};
use crate::shell::pool::Lane;

const PYTHON_TCP: &str = "import sys,socket\ntry: \
    socket.create_connection((sys.argv[1],int(sys.argv[2])),float(sys.argv[3]))\nexcept OSError: sys.exit(1)";

/// Tries a TCP connection with nc. Some busybox builds lack `-z`, but can run a program on the connection.
const NC_TCP: &str = r#"e=$(nc -z -w "$3" "$1" "$2" 2>&1 </dev/null) && exit 0
case $e in *"invalid option"* | *"unrecognized option"*) exec nc -w "$3" "$1" "$2" -e true ;; esac
exit 1"#;

/// True if a TCP connection from the machine is accepted in time. A refused or filtered connection and an unknown name
/// all give false.
pub(crate) async fn connect(
    machine: &Arc<Machine>,
    address: &str,
    port: u16,
    timeout: Duration,
    sources: &dyn SourceOpener,
    ctx: &CallContext,
) -> Result<bool, CallError> {
    let (host, _) = host_and_port(address, 1)
        .filter(|(host, _)| host == address.trim_matches(['[', ']']))
        .ok_or_else(|| CallError::Invalid(format!("`{address}` is no name or address")))?;
    let tools = tools(machine, ctx).await?;
    let seconds = timeout.as_secs().max(1) + u64::from(timeout.subsec_nanos() > 0 && timeout.as_secs() > 0);
    let (port, seconds) = (port.to_string(), seconds.to_string());
    let (host, port, seconds) = (host.as_str(), port.as_str(), seconds.as_str());

    let argv: Vec<&str> = if tools.has("bash") && tools.has("timeout") {
        vec!["timeout", seconds, "bash", "-c", "exec 3<>\"/dev/tcp/$0/$1\"", host, port]
    } else if tools.has("python3") {
        vec!["python3", "-c", PYTHON_TCP, host, port, seconds]
    } else if tools.has("nc") {
        vec!["sh", "-c", NC_TCP, "sh", host, port, seconds]
    } else {
        return Err(CallError::Failed(format!(
            "{} has neither bash with timeout, nor python3, nor nc: it cannot try a TCP connection",
            machine.name
        )));
    };
    let command = Command { argv: argv.into_iter().map(str::to_owned).collect(), ..Command::default() };
    Ok(machine.run_pipeline(&[command], Lane::Read, None, sources, ctx).await?.exit.success())
}
