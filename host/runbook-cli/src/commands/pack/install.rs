//! `runbook pack install`, `trust` and `remove`.

use std::path::Path;

use runbook_controller::error::ControllerError;
use runbook_controller::packs::{self, Offer, Overruled, Sources};
use runbook_controller::recoveries::names_in_pack;
use runbook_controller::third_party::SignersFile;
use runbook_model::exit_code;
use runbook_packs::lock::LOCK;
use runbook_packs::read_file;
use runbook_packs::sshsig::SignerKey;
use runbook_packs::trust::Trusted;

use super::find::{show_head, sources};
use crate::commands::new;
use crate::display::{hint, print, safe};
use crate::{args, frontend, prompts};

/// Installs a pack, and offers to copy its recoveries. For a lock, installs the packs that are missing.
pub(super) async fn run(args: &args::PackInstall) -> Result<u8, ControllerError> {
    let sources = sources(&args.fetching).await?;
    let path = Path::new(&args.source);
    if path.ends_with(LOCK) || path.extension().is_some_and(|ending| ending == "toml") {
        return install_locked(args, &sources, path).await;
    }
    let offer = sources.offer(&args.source, false).await?;
    let overruled = Overruled { older: args.allow_older, withdrawn: args.allow_withdrawn, signer: args.new_signer };
    sources.check(&offer, overruled)?;
    let (config, recoveries) = (&offer.pack.config, names_in_pack(&offer.pack));
    if let Some(wanted) = args.new.as_ref().filter(|wanted| !recoveries.contains(wanted)) {
        return Err(ControllerError::usage(format!("{} has no recovery {}", config.name, safe(wanted)))
            .hint(format!("`runbook pack show {}` lists them", safe(&args.source))));
    }
    install(args, &sources, &offer)?;

    let mut chosen = Vec::from_iter(&args.new);
    for name in recoveries.iter().filter(|_| args.new.is_none()) {
        let question = format!("Copy its recovery {name} into this folder?");
        let is_there = Path::new(&format!("{name}.toml")).exists();
        if !is_there && prompts::can_ask() && frontend::plain().agrees(&question, recoveries.len() == 1)? {
            chosen.push(name);
        } else if !is_there {
            print(&format!("to copy {name}: runbook new --from {}/{name}", config.name));
        }
    }
    if chosen.is_empty() && !config.plugins.is_empty() {
        let short = config.name.rsplit('/').next().unwrap_or_default();
        print(&format!("in a runbook, under [packs]: {short} = \"{}:{}\"", config.name, config.version));
    }
    for name in chosen {
        new::run(&args::NewRecovery { from: Some(format!("{}/{name}", config.name)), yes: args.yes })?;
    }
    Ok(exit_code::SUCCESS)
}

async fn install_locked(args: &args::PackInstall, sources: &Sources, file: &Path) -> Result<u8, ControllerError> {
    for locked in packs::missing_of_lock(file)? {
        let offer = sources.offer_of_lock(&locked).await?;
        install(args, sources, &offer)?;
        // The recovery may be urgent, and this is the version that was granted.
        offer.withdrawn.iter().for_each(|why| hint(&format!("it is {why}")));
    }
    print(&format!("all packs of {LOCK} are installed"));
    Ok(exit_code::SUCCESS)
}

fn install(args: &args::PackInstall, sources: &Sources, offer: &Offer) -> Result<(), ControllerError> {
    show_head(offer);
    let trusted = trust_signer(sources, offer, None, &args.trust, "--trust")?;
    packs::install(&trusted, &offer.origin)?;
    let config = &offer.pack.config;
    print(&format!("installed {} {}, signed by {}", config.name, config.version, safe(&trusted.principals)));
    Ok(())
}

/// Returns the pack with its signer. An unknown key is trusted if its fingerprint is `told`, or the user agrees.
fn trust_signer(
    sources: &Sources,
    offer: &Offer,
    owner: Option<&str>,
    told: &[String],
    flag: &str,
) -> Result<Trusted, ControllerError> {
    let keys = match sources.signer_of(offer)? {
        Ok(trusted) => return Ok(trusted),
        Err(keys) => keys,
    };
    let name = &offer.pack.config.name;
    let owner = owner.unwrap_or_else(|| name.split('/').next().unwrap_or_default());
    let fingerprints = Vec::from_iter(keys.iter().map(SignerKey::fingerprint)).join(" and ");
    let unknown = || ControllerError::refused(format!("{name} is signed by a key that isn't trusted: {fingerprints}"));
    let key = match keys.iter().find(|key| told.contains(&key.fingerprint())) {
        Some(key) => key,
        None if !told.is_empty() => return Err(unknown().hint("that isn't the key you named; nothing was stored")),
        None if !prompts::can_ask() => {
            return Err(unknown().hint(format!("if {owner} has told you that fingerprint, give it with {flag}")));
        }
        None => {
            print(&format!("Its key is new here. Compare it with the one that {owner} has told you."));
            let agrees = |key: &&SignerKey| {
                print(&format!("  {}", key.fingerprint()));
                prompts::confirm(&format!("Trust this key as {owner}'s?"))
            };
            keys.iter().find(agrees).ok_or_else(|| ControllerError::cancelled("not trusted; nothing was stored"))?
        }
    };
    add_key(&sources.signers, owner, key)?;
    sources.signer_of(offer)?.map_err(|_| unknown())
}

fn add_key(signers: &SignersFile, owner: &str, key: &SignerKey) -> Result<(), ControllerError> {
    if signers.trust(owner, key)? {
        print(&format!("added {owner} to {}", signers.path()?.display()));
    }
    Ok(())
}

/// Trusts a public key, or the signer of a pack.
pub(super) async fn trust(args: &args::PackTrust) -> Result<(), ControllerError> {
    let (path, told) = (Path::new(&args.source), Vec::from_iter(args.fingerprint.clone()));
    let fingerprint = if path.extension().is_some_and(|ending| ending == "pub") {
        let unusable = |why: &dyn std::fmt::Display| ControllerError::usage(format!("{}: {why}", path.display()));
        let bytes = read_file(path, 64 << 10).map_err(|why| unusable(&why))?;
        let text = runbook_model::text::read(&bytes).map_err(|why| unusable(&why))?;
        let key = SignerKey::parse(&text).map_err(|why| unusable(&why))?;
        if told.iter().any(|told| *told != key.fingerprint()) {
            return Err(ControllerError::refused(format!("{} is {}", path.display(), key.fingerprint())));
        }
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        add_key(&args.fetching.signers.file(), args.name.as_deref().unwrap_or(&stem), &key)?;
        key.fingerprint()
    } else {
        let sources = sources(&args.fetching).await?;
        let offer = sources.offer(&args.source, true).await?;
        show_head(&offer);
        trust_signer(&sources, &offer, args.name.as_deref(), &told, "--fingerprint")?.fingerprint
    };
    print(&format!("trusted: {fingerprint}"));
    Ok(())
}

/// Deletes an installed pack.
pub(super) fn remove(args: &args::PackRemove) -> Result<(), ControllerError> {
    for removed in packs::remove(&args.name, args.force)? {
        print(&format!("removed {} {}", removed.name, removed.version));
    }
    Ok(())
}
