//! `runbook pack` and its subcommands.

mod describe;
mod find;
mod install;
mod publish;
mod upgrade;

use std::io::Write as _;

use runbook_controller::error::ControllerError;
use runbook_controller::packs::{self, SignedPack, UnpackedPack};
use runbook_model::exit_code;
use runbook_packs::origin::Origin;
use runbook_packs::trust::Trusted;

use self::describe::show;
use crate::display::{Styles, hint, print, safe, status};
use crate::{args, frontend};

/// Runs a subcommand.
pub(crate) async fn run(command: args::Pack) -> Result<u8, ControllerError> {
    match command {
        args::Pack::Install(args) => return install::run(&args).await,
        args::Pack::Outdated(args) => return upgrade::outdated(&args).await,
        args::Pack::Upgrade(args) => return upgrade::run(&args).await,
        args::Pack::Search(args) => find::search(&args).await,
        args::Pack::Show(args) => find::show(&args).await,
        args::Pack::Index(command) => find::index(command).await,
        args::Pack::Remove(args) => install::remove(&args),
        args::Pack::Trust(args) => install::trust(&args).await,
        args::Pack::Publish(args) => publish::run(args).await,
        args::Pack::Build(args) => build(args),
        args::Pack::Sign(args) => sign(&args),
        args::Pack::Verify(args) => verify(&args),
        args::Pack::List => list(),
        args::Pack::Push(args) => push(&args).await,
        args::Pack::Pull(args) => pull(&args).await,
        args::Pack::Unpack(args) => unpack(args),
    }?;
    Ok(exit_code::SUCCESS)
}

fn build(args: args::PackBuild) -> Result<(), ControllerError> {
    let (pack, path) = packs::build(&args.folder, args.output, &frontend::plain())?;
    let _ = show(&mut anstream::stdout().lock(), &pack);
    hint(&format!("{} is not signed yet: runbook pack sign {0} --key ~/.ssh/id_ed25519", path.display()));
    Ok(())
}

fn sign(args: &args::PackSign) -> Result<(), ControllerError> {
    let SignedPack { pack, fingerprint, allowed_signers_line } = packs::sign(&args.pack, &args.key)?;
    let (path, config) = (args.pack.display(), &pack.config);
    print(&format!("{path}: {} {} {} is signed by {fingerprint}", config.name, config.version, pack.digest));
    hint(&format!("others let it in by this line in ~/.config/runbook/allowed_signers:\n{allowed_signers_line}"));
    Ok(())
}

fn verify(args: &args::PackVerify) -> Result<(), ControllerError> {
    let trusted = packs::verify(&args.pack, &args.signers.file())?;
    show_trusted(&trusted);
    if args.keep { keep(&trusted, None) } else { Ok(()) }
}

fn list() -> Result<(), ControllerError> {
    let kept = packs::list()?;
    let mut out = anstream::stdout().lock();
    for pack in &kept {
        let (bold, dim) = (Styles::BOLD, Styles::DIM);
        let _ = writeln!(out, "{bold}{} {}{bold:#}  {dim}{}{dim:#}", pack.name, pack.version, pack.digest);
    }
    if kept.is_empty() {
        status("no packs are kept on this machine: runbook pack install SOURCE");
    }
    Ok(())
}

async fn push(args: &args::Push) -> Result<(), ControllerError> {
    let pushed = packs::push(&args.pack, &args.reference, &args.registry.options()).await?;
    print(&pushed.reference.to_string());
    let (config, sent, there) = (&pushed.pack.config, pushed.sent, pushed.present);
    hint(&format!("{} {}: {sent} parts sent, {there} were there", config.name, config.version));
    if !pushed.is_signed {
        hint("it isn't signed, so nobody can use it: run `runbook pack sign`, then push again");
    }
    Ok(())
}

async fn pull(args: &args::Pull) -> Result<(), ControllerError> {
    let (registry, signers) = (args.registry.options(), args.signers.file());
    let (trusted, origin) = packs::pull(&args.reference, &registry, &signers, args.allow_older).await?;
    show_trusted(&trusted);
    let Some(path) = &args.output else { return keep(&trusted, Some(&origin)) };
    packs::write(&trusted.pack, path)?;
    print(&format!("written to {}", path.display()));
    Ok(())
}

fn unpack(args: args::PackUnpack) -> Result<(), ControllerError> {
    let review = |pack: &runbook_packs::pack::Pack| {
        let _ = show(&mut anstream::stdout().lock(), pack);
        let is_declined = crate::prompts::can_ask() && !crate::prompts::confirm("Unpack this?");
        if is_declined { Err(ControllerError::cancelled("not accepted; nothing was written")) } else { Ok(()) }
    };
    let UnpackedPack { pack, folder, files } =
        packs::unpack(&args.pack, args.output, &args.signers.file(), &frontend::plain(), review)?;
    print(&format!("{}: {files} files of {} {}", folder.display(), pack.config.name, pack.config.version));
    Ok(())
}

fn keep(trusted: &Trusted, origin: Option<&Origin>) -> Result<(), ControllerError> {
    origin.map_or_else(|| packs::keep(trusted), |origin| packs::install(trusted, origin))?;
    let config = &trusted.pack.config;
    print(&format!("kept: \"{}:{}\" stands for it under [packs]", config.name, config.version));
    Ok(())
}

fn show_trusted(trusted: &Trusted) {
    let _ = show(&mut anstream::stdout().lock(), &trusted.pack);
    print(&format!("signed by {} with the key {}", safe(&trusted.principals), trusted.fingerprint));
}
