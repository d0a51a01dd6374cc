//! Installs a job on a host that is always on: the program, the runbook's files, its secrets, its logins and a timer.
//!
//! The job runs as root there. All jobs of a host share the program, and a home with their key and their journals.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use jiff::tz::TimeZone;
use runbook_language::plan::{InputFrom, InputType, Kubeconfig};
use runbook_language::prepare;
use runbook_report::sheet::shell_quote;
use toml::Value;

use super::secrets::{self, JobSecrets};
use super::systemd::{Job, has_argument, name_is_taken, unit_name};
use super::update::has_rival;
use super::{ScheduleOptions, env_inputs, refuse_questions, var_arguments};
use crate::access::{self, Hop};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inputs::InputValues;
use crate::job_host::{self, JobHost, JobLogin};
use crate::job_originals::JobOriginals;
use crate::reader::TargetReader;
use crate::runbook_files::{self, RunbookFiles};
use crate::session::{self, Session, StepSelection};
use crate::setup::{Setup, SetupBuilder, table};
use crate::status_store::{JobPlace, StoredJob};
use crate::survey::Survey;
use crate::{dirs, files, programs, transport};

/// The folder of all jobs on a host.
const ROOT: &str = "/var/lib/runbook-jobs";

/// The folder of their units.
const UNITS: &str = "/etc/systemd/system";

/// The home of the jobs.
const HOME: &str = "/var/lib/runbook-jobs/home";

/// The key with which they log in to other hosts.
const KEY: &str = "/var/lib/runbook-jobs/home/.ssh/id_ed25519";

/// A job that [`InstalledJob::setup`] installs.
pub struct InstalledJob {
    /// The run that installs it, and starts its timer.
    pub setup: Setup,
    /// The name of its units, without `.service` or `.timer`.
    pub name: String,
    /// The script on the host that runs this program as the job does.
    pub wrapper: String,
    /// The time zone of the host.
    pub zone: TimeZone,
    /// True if the job has secrets.
    pub has_stored_secrets: bool,
    /// The record for `status`, to be stored once the job is installed.
    pub record: StoredJob,
}

/// The findings about the hosts of a job.
struct Findings {
    survey: Survey,
    /// The installed service unit of this name. Empty if there is none.
    service: String,
    secrets: JobSecrets,
    /// The way to each other host of the runbook.
    routes: Vec<Vec<Hop>>,
}

/// Checks that a job can run on a host, and prepares the run that installs it. Nothing is changed yet. `programs` are
/// those for other processors. This changes the process's current folder to the runbook's.
pub async fn prepare_install(
    options: &ScheduleOptions,
    host: &str,
    programs: &[PathBuf],
    frontend: &Frontend,
) -> Result<InstalledJob, ControllerError> {
    options.monitoring.check()?;
    let programs = programs::with_architectures(programs)?;
    let (loaded, needed) = runbook_files::collect(&options.file, frontend)?;
    refuse_questions(&loaded, options, true)?;
    let without_yes = refuse_questions(&loaded, &ScheduleOptions { yes: false, ..options.clone() }, true);
    if let Some((input, variable)) = env_inputs(&loaded, options).iter().find(|it| it.0.kind != InputType::Secret) {
        let error = ControllerError::usage(format!("the input {} is read from ${variable}", input.name));
        return Err(error.hint(format!("{host} doesn't have that: add --var {}=VALUE", input.name)));
    }
    let values = InputValues { given: options.vars.iter().cloned().collect(), ..InputValues::default() };
    let session = session::prepare_loaded(loaded, &values, StepSelection::default(), &options.file, frontend).await?;

    let reader = TargetReader::of(&session, frontend);
    let name = unit_name(options, &session.runbook.name);
    let findings = inspect(&session, host, &name, &reader, frontend).await;
    reader.close().await;
    let Findings { survey, service, secrets: stored, routes } = findings?;
    let Some((_, program)) = programs.iter().find(|(architecture, _)| survey.has("arch", architecture)) else {
        let architecture = survey.all("arch").next().unwrap_or_default();
        return Err(ControllerError::usage(format!("{host} has another processor than this program: {architecture}"))
            .hint(format!("add --program runbook-{architecture}")));
    };

    let folder = format!("{ROOT}/{}", name.trim_start_matches("runbook-"));
    let main = Path::new(&folder).join("files").join(&needed.main);
    let wrapper = format!("{folder}/run");
    let place = JobPlace::Host { host: host.to_owned(), wrapper: wrapper.clone() };
    let record = options.record(&name, &session.runbook, &needed.base.join(&needed.main), place);
    check_installed(&service, &record, &main, options, host)?;
    if options.updates.is_some() && !has_argument(&service, "--yes") {
        without_yes.map_err(|error| error.hint("the job was installed without it: schedule it again"))?;
    }
    let record =
        StoredJob { originals: Some(originals(&session, &needed)), ..options.updates.clone().unwrap_or(record) };

    let kubeconfigs = kubeconfigs(&session, &main)?;
    let names: Vec<&str> = stored.0.keys().chain(kubeconfigs.keys()).map(String::as_str).collect();
    if !secrets::may_store(&names, &format!("{folder} on {host}"), options, frontend)? {
        return Err(ControllerError::usage(format!("nothing was installed: the job needs {}", names.join(", ")))
            .hint(format!("--store-secrets stores them on {host}, where only root can read them")));
    }
    let has_stored_secrets = !names.is_empty();

    let mut installer = Installer { builder: SetupBuilder::new(&session), host, folders: BTreeSet::new() };
    installer.builder.become_root_on(host);
    installer.copy("program", program, &format!("{ROOT}/runbook"))?;
    installer.copy_runbook(&session, &needed, &folder)?;
    let (monitoring, addresses) = secrets::hide_addresses(&options.monitoring, &folder)?;
    let private = addresses.into_iter().chain([(secrets::FILE, stored.to_json()?)]);
    for (path, text) in private.map(|(name, text)| (format!("{folder}/{name}"), text)).chain(kubeconfigs) {
        let content = installer.builder.secret(&path, text);
        installer.write("store_secret", &path, ("content", content), "0600");
    }
    installer.add_logins(&routes, &folder)?;

    installer.write_text("wrapper", &wrapper, &wrapper_script(&folder, &main), "0700");
    installer.try_out(&wrapper, &main, options);
    let (name_of_runbook, program) = (&session.runbook.name, Path::new(&wrapper));
    let job = Job { name: name_of_runbook, program, file: &main, monitoring, environment: Vec::new(), is_root: true };
    installer.start_timers(&job.units(options, session.runbook.job), options.starts.then(|| format!("{name}.timer")));
    if options.updates.is_none() && !service.is_empty() && service != job.service(options) {
        frontend.hint(&format!("this replaces the job {name} on {host}, which had other inputs or notifications"));
    }

    let setup = installer.builder.finish(&format!("install-{}", name.trim_start_matches("runbook-")), frontend).await?;
    let zone = survey.time_zone().unwrap_or(TimeZone::UTC);
    Ok(InstalledJob { setup, name, wrapper, zone, has_stored_secrets, record })
}

/// Refuses to replace the job of another runbook, and to update one that isn't there.
fn check_installed(
    service: &str,
    job: &StoredJob,
    main: &Path,
    options: &ScheduleOptions,
    host: &str,
) -> Result<(), ControllerError> {
    if options.updates.as_ref().is_some_and(|it| service.is_empty() || it.name != job.name) {
        return Err(ControllerError::usage(format!("{host} has no job {} to update", job.name))
            .hint("if it was removed, or its runbook has a new `name`, schedule it again"));
    }
    if !service.is_empty() && (!has_argument(service, &main.to_string_lossy()) || has_rival(job)?) {
        return Err(name_is_taken(format!("{UNITS}/{}.service on {host}", job.name)));
    }
    Ok(())
}

fn originals(session: &Session, needed: &RunbookFiles) -> JobOriginals {
    let (folder, home) = (&session.inventory.folder, &session.inventory.home);
    let secrets = session.runbook.inputs.iter().filter(|input| input.kind == InputType::Secret);
    let secrets = secrets.filter_map(|input| match input.from.as_ref()? {
        InputFrom::File(file)
        | InputFrom::FileKey { file, .. }
        | InputFrom::Sops { file, .. }
        | InputFrom::Age { file, .. } => Some(prepare::absolute(file, folder, home).into()),
        InputFrom::Env(_) | InputFrom::Command(_) | InputFrom::Prompt(_) => None,
    });
    let in_home = needed.home.iter().map(|path| Path::new(home).join(path));
    JobOriginals::of(needed.files.iter().map(|path| needed.base.join(path)).chain(in_home), secrets)
}

/// Logs in to the job's host and to the others.
async fn inspect(
    session: &Session,
    host: &str,
    unit: &str,
    reader: &TargetReader,
    frontend: &Frontend,
) -> Result<Findings, ControllerError> {
    let inventory = &session.inventory;
    if !inventory.hosts.get(host).is_some_and(transport::uses_ssh) {
        let known = inventory.hosts.values().filter(|it| transport::uses_ssh(it)).map(|it| it.name.as_str());
        return Err(ControllerError::usage(format!("--on {host}: the runbook has no such SSH host"))
            .hint(format!("it has: {}", known.collect::<Vec<_>>().join(", "))));
    }
    let mut others = session.used_targets().hosts;
    for cluster in inventory.clusters.values().filter(|it| session.used_targets().clusters.contains(&it.name)) {
        others.extend(cluster.via.clone());
        if let Kubeconfig::Host { hosts, .. } = &cluster.kubeconfig {
            others.extend(hosts.iter().cloned());
        }
    }
    let others = inventory.hosts.values().filter(|it| it.name != host && others.contains(&it.name));
    let others: Vec<_> = others.filter(|it| transport::runs_commands(it)).collect();
    if let Some(local) = others.iter().find(|it| transport::is_local(it)) {
        return Err(ControllerError::usage(format!("steps run on {}, which is this computer", local.name))
            .hint(format!("on {host}, they would run there instead: give that host an address, or leave out --on")));
    }

    let survey = Survey::of(reader, host).await.map_err(|why| ControllerError::failed(format!("{host}: {why}")))?;
    if !survey.has("systemd", "yes") {
        return Err(ControllerError::usage(format!("{host} doesn't run systemd, which the timer needs")));
    }
    let unit = format!("{UNITS}/{unit}.service");
    let unread = |why: &dyn std::fmt::Display| ControllerError::failed(format!("{unit} on {host}: {why}"));
    let output =
        reader.script(host, &["[ ! -e \"$1\" ] || cat \"$1\"", &unit], false).await.map_err(|it| unread(&it))?;
    if !output.exit.success() {
        return Err(unread(&output.stderr.lossy().trim()));
    }
    let service = output.stdout.lossy().to_string();
    let (mut secrets, mut routes) = (JobSecrets::of_inputs(session, false), Vec::new());
    for other in others {
        secrets.add_root_password(&other.name, reader, frontend).await?;
        routes.push(access::route(host, other, inventory, reader).await?);
    }
    Ok(Findings { survey, service, secrets, routes })
}

/// Returns the kubeconfigs that the steps use, by their paths on the job's host.
fn kubeconfigs(session: &Session, main: &Path) -> Result<BTreeMap<String, String>, ControllerError> {
    let (inventory, used, mut found) = (&session.inventory, session.used_targets().clusters, BTreeMap::new());
    for cluster in inventory.clusters.values().filter(|cluster| used.contains(&cluster.name)) {
        let Kubeconfig::File(list) = &cluster.kubeconfig else { continue };
        for file in list.split(':').filter(|file| !file.is_empty()) {
            let there = prepare::absolute(file, &main.parent().unwrap_or(main).to_string_lossy(), HOME);
            if file.starts_with('/') || file.split('/').any(|part| part == "..") {
                return Err(ControllerError::usage(format!("the kubeconfig {file} can't be taken along"))
                    .hint("keep it below your home, and name it with ~/"));
            }
            let text = files::read_text(Path::new(&prepare::absolute(file, &inventory.folder, &inventory.home)));
            found.insert(there, text.map_err(|error| ControllerError::usage(format!("{file}: {error}")))?);
        }
    }
    Ok(found)
}

fn wrapper_script(folder: &str, main: &Path) -> String {
    format!(
        "#!/bin/sh\n# Runs runbook as this job does, with its journals: run runs, run show, run resume.\n\
         unset XDG_STATE_HOME XDG_CACHE_HOME XDG_CONFIG_HOME XDG_DATA_HOME SSH_AUTH_SOCK\n\
         export HOME={HOME} {}={folder}/job.json RUNBOOK_SECRETS={folder}/{}\ncd {} && exec {ROOT}/runbook \"$@\"\n",
        job_host::VARIABLE,
        secrets::FILE,
        shell_quote(&main.parent().unwrap_or(main).to_string_lossy())
    )
}

/// Adds the steps that install a job.
struct Installer<'a> {
    builder: SetupBuilder<'a>,
    host: &'a str,
    /// The folders that earlier steps make.
    folders: BTreeSet<PathBuf>,
}

impl Installer<'_> {
    fn make_folder(&mut self, path: &Path) {
        if path.starts_with(ROOT) && self.folders.insert(path.to_owned()) {
            path.parent().into_iter().for_each(|parent| self.make_folder(parent));
            let with = table([("path", self.builder.text(&path.to_string_lossy())), ("mode", "0700".into())]);
            self.builder.step("folder", "core/directory", self.host, with);
        }
    }

    fn write(&mut self, id: &str, path: &str, content: (&str, Value), mode: &str) -> String {
        Path::new(path).parent().into_iter().for_each(|parent| self.make_folder(parent));
        let with = table([("path", self.builder.text(path)), content, ("mode", mode.into())]);
        self.builder.step(id, "core/file", self.host, with)
    }

    fn write_text(&mut self, id: &str, path: &str, text: &str, mode: &str) -> String {
        let content = self.builder.text(text);
        self.write(id, path, ("content", content), mode)
    }

    /// Copies a file or a folder of this computer.
    fn copy(&mut self, id: &str, from: &Path, to: &str) -> Result<(), ControllerError> {
        let failed = |error| ControllerError::usage(format!("{}: {error}", from.display()));
        let found = from.metadata().map_err(failed)?;
        if found.is_file() {
            let source = self.builder.text(&from.to_string_lossy());
            let is_program = found.permissions().mode() & 0o100 != 0 || id == "program";
            self.write(id, to, ("source", source), if is_program { "0755" } else { "0644" });
            return Ok(());
        }
        self.make_folder(Path::new(to));
        for entry in std::fs::read_dir(from).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            self.copy(id, &entry.path(), &format!("{to}/{}", entry.file_name().to_string_lossy()))?;
        }
        Ok(())
    }

    fn copy_runbook(&mut self, session: &Session, needed: &RunbookFiles, folder: &str) -> Result<(), ControllerError> {
        for path in &needed.files {
            self.copy("copy_file", &needed.base.join(path), &format!("{folder}/files/{}", path.display()))?;
        }
        for path in &needed.home {
            let from = Path::new(&session.inventory.home).join(path);
            self.copy("copy_file", &from, &format!("{HOME}/{}", path.display()))?;
        }
        if session.runbook.with_includes().iter().any(|level| !level.packs.is_empty()) {
            for (from, place) in dirs::of_packs()? {
                self.copy("copy_pack", &from, &format!("{HOME}/{place}"))?;
            }
        }
        Ok(())
    }

    /// Gives the job a key that the other hosts accept, and writes down how it reaches them.
    fn add_logins(&mut self, routes: &[Vec<Hop>], folder: &str) -> Result<(), ControllerError> {
        let (identity_file, known_hosts) = (KEY.to_owned(), format!("{folder}/known_hosts"));
        let mut job = JobHost { name: self.host.to_owned(), identity_file, known_hosts, logins: BTreeMap::new() };
        self.make_folder(Path::new(&format!("{HOME}/.ssh")));
        if !routes.is_empty() {
            let public_key = access::make_key(&mut self.builder, self.host, KEY, "jobs");
            let mut host_keys = String::new();
            for (route, at) in routes.iter().flat_map(|route| (0..route.len()).map(move |at| (route, at))) {
                let Hop { name, login, .. } = &route[at];
                let jump = at.checked_sub(1).map(|before| route[before].name.clone());
                let (address, user) = (login.address.clone(), login.user.clone());
                if job.logins.insert(name.clone(), JobLogin { address, port: login.port, user, jump }).is_none() {
                    host_keys.push_str(&route[at].known_hosts(name));
                    // The jobs of a host share their key, so its options can't depend on this one.
                    access::accept_key(&mut self.builder, &route[at], "restrict,pty,port-forwarding", &public_key);
                }
            }
            self.write_text("host_keys", &job.known_hosts, &host_keys, "0644");
        }
        let text = serde_json::to_string_pretty(&job).map_err(ControllerError::internal)?;
        self.write_text("logins", &format!("{folder}/job.json"), &text, "0644");
        Ok(())
    }

    /// Checks on the host that the job has all that it needs, before its timer starts.
    fn try_out(&mut self, wrapper: &str, main: &Path, options: &ScheduleOptions) {
        let start =
            ["sh", "-c", "exec \"$0\" \"$@\" >&2", wrapper, "ready", &main.to_string_lossy()].map(str::to_owned);
        let argv: Vec<Value> =
            start.into_iter().chain(var_arguments(options)).map(|it| self.builder.text(&it)).collect();
        let with = table([("argv", argv.into()), ("changed_when", "never".into()), ("harmless", true.into())]);
        self.builder.step("try_job", "core/command", self.host, with);
        self.builder.set("timeout", "30m".into());
    }

    fn start_timers(&mut self, units: &[(String, String)], main: Option<String>) {
        let mut written = Vec::new();
        for (name, text) in units {
            let id = name.rsplit('.').next().unwrap_or_default();
            written.push(self.write_text(id, &format!("{UNITS}/{name}"), text, "0644"));
        }
        if !written.is_empty() {
            let reload = table([("argv", vec!["systemctl", "daemon-reload"].into()), ("harmless", true.into())]);
            self.builder.step("reload", "core/command", self.host, reload);
            self.builder.set("after_change_of", written.into());
        }
        let timers = units.iter().map(|(name, _)| name).filter(|name| name.ends_with(".timer"));
        for name in BTreeSet::from_iter(timers.chain(&main)) {
            let with = [("name", name.as_str().into()), ("state", "started".into()), ("enabled", true.into())];
            self.builder.step("start_timer", "core/service", self.host, table(with));
        }
    }
}
