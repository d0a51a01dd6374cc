//! Brings a database server back from its files or its dumps, and checks it. A recovery and a test restore share this.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::failure;
use crate::dates;
use crate::logins::Login;
use crate::paths::{append, below, parent};
use crate::shell::{Job, Shell};
use crate::words::{count, list};

/// The name for a dump that only has roles.
pub(crate) const ROLES: &str = "all roles";

/// The most dumps of a database that are tried.
const MOST_TRIED: usize = 30;

/// The rank of a server's restored files beside its dumps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ServerFiles {
    /// They were copied while it was stopped. The dumps are only loaded if they fail.
    Clean,
    /// The same for files that were copied while it ran, so all of their rows are read first.
    First,
    /// The dumps are loaded. The files are used if those lack a database, a user or rows.
    Second,
    /// The dumps are loaded, and the files are only kept.
    Aside,
}

/// The inputs that say what a server gets, and what it must have then.
#[derive(Input)]
pub(crate) struct Sources {
    /// The dump of each database, as a path or as VOLUME/PATH, which may have `*` in its name. The newest whole file counts, also
    /// with another date or version in its path. A dump of a whole server names its databases itself.
    #[input(default)]
    pub(crate) dumps: BTreeMap<String, String>,
    /// The rank of its files, if `foreign/restore` has restored those.
    pub(crate) files: Option<ServerFiles>,
    /// "postgres" or "mysql". By default, that of the dumps.
    #[input(default = "", pattern = "^(postgres|mysql)?$")]
    pub(crate) engine: String,
    /// The databases that applications use.
    #[input(default)]
    pub(crate) logins: Vec<Login>,
}

/// Returns a path that a pattern of dumps stands for.
pub(crate) fn example(pattern: &str) -> String {
    pattern.replace("[0-9]*", "2001-01-01").replace("\\\\", "\0").replace('\\', "").replace('\0', "\\")
}

/// The files of one dump with their times, the newest first.
pub(crate) type Copies = Vec<(i64, String)>;

pub(crate) fn find_copies(shell: &Shell<'_>, pattern: &str, is_exact: bool) -> Result<Copies> {
    let (path, (_, name)) = (example(pattern), pattern.rsplit_once('/').unwrap_or_default());
    let mut folder = parent(&path);
    // Dumps may have a folder for each night or period.
    if dates::family(crate::paths::file_name(folder)).contains('*') && folder.contains('/') {
        folder = parent(folder);
    }
    let rest = below(&path, folder).unwrap_or_default();
    let output = shell.look(Job::of(
        "look_dump_files",
        [folder, &rest.matches('/').count().to_string(), &append(parent(rest), &format!("/{name}"))],
    ))?;
    let (mut lines, family) = (output.lines(), dates::family(rest));
    let real = lines.next().unwrap_or_default();
    let files = Vec::from_iter(lines.filter_map(|line| match Vec::from_iter(line.splitn(3, ' '))[..] {
        [time, matches, file] => Some((file, time.parse().ok()?, matches == "yes")),
        _ => None,
    }));
    // After a date, `*` would also match the name of another database.
    let is_dated = !is_exact && path != pattern && files.iter().any(|it| dates::family(it.0) == family);
    let own = Vec::from_iter(
        files
            .iter()
            .filter(|it| dates::family(it.0) == family && !is_exact || it.2 && !is_dated)
            .map(|it| (it.0, it.1)),
    );
    let mut copies = Vec::from_iter(dates::times(&own).into_iter().zip(own.iter().map(|it| append(real, it.0))));
    copies.sort_by(|a, b| b.cmp(a));
    Ok(copies)
}

/// The users of a server, and the rows of each table in each database.
#[derive(Default)]
struct Holdings {
    users: BTreeSet<String>,
    databases: BTreeMap<String, BTreeMap<String, u64>>,
}

impl Holdings {
    fn parse(text: &str) -> Result<Self> {
        let (mut all, mut database) = (Self::default(), "");
        for line in text.lines().filter(|it| !it.is_empty()) {
            match line.split_once(['\t', ' ']).unwrap_or_default() {
                ("user", name) => all.users.extend([name.to_owned()]),
                ("database", name) => database = name,
                (rows, table) => {
                    let rows = rows.parse().ok().context("the server's answer can't be read")?;
                    all.databases.entry(database.to_owned()).or_default().insert(table.to_owned(), rows);
                }
            }
        }
        Ok(all)
    }

    fn rows(&self, database: &str) -> u64 {
        self.databases.get(database).into_iter().flatten().fold(0, |sum, it| sum.saturating_add(*it.1))
    }

    /// Says what these have, and the others don't.
    fn beyond(&self, other: &Self) -> Vec<String> {
        let mut all = Vec::from_iter(self.users.difference(&other.users).map(|it| format!("the login of {it}")));
        for (name, tables) in &self.databases {
            let Some(theirs) = other.databases.get(name) else {
                all.push(format!("the database {name}"));
                continue;
            };
            all.extend(tables.iter().filter_map(|(table, rows)| match theirs.get(table) {
                None => Some(format!("the table {table} of {name}")),
                Some(fewer) => (fewer < rows).then(|| format!("{} of {table} in {name}", count(rows - fewer, "row"))),
            }));
        }
        all
    }

    /// Fails unless each database that an application uses has rows, and at least one has.
    fn serving(self, logins: &[Login]) -> Result<Self> {
        let empty = list(logins.iter().map(|it| &it.database).filter(|it| self.rows(it) == 0));
        ensure!(empty.is_empty(), "the database {empty} has no tables with rows");
        ensure!(self.databases.keys().any(|it| self.rows(it) > 0), "no database has tables with rows");
        Ok(self)
    }
}

/// A server that has been started, empty or on its restored files.
pub(crate) struct Revival<'a> {
    pub(crate) shell: &'a Shell<'a>,
    pub(crate) container: String,
    /// The place of its data.
    pub(crate) data: String,
    pub(crate) sources: &'a Sources,
    pub(crate) copies: Vec<(&'a String, Copies)>,
    /// True if a damaged dump fails, although something else would do.
    pub(crate) is_test: bool,
}

impl Revival<'_> {
    fn job(&self, job: Job) -> Job {
        Job::of("look_at_server", [&self.sources.engine, &self.container]).and(job)
    }

    pub(crate) fn change(&self, summary: &str, job: Job) -> Result<Vec<String>> {
        let ended = self.shell.change(summary, self.job(job), |it| it.repeats())?;
        if ended.is_none() {
            drop(self.shell.site.machine.cmd(["false"]).observe()?);
        }
        ended.ok_or_else(|| Error::unknown("the rest depends on what the server has then"))?.ok()
    }

    fn holdings(&self) -> Result<Holdings> {
        Holdings::parse(&self.shell.look(self.job(Job::new("look_holdings")))?)
    }

    /// A copy of a running server may have missed a write, and no check shows that.
    fn check_files(&self, files: &Holdings) -> Result<()> {
        self.change("read all rows of the restored files", Job::new("check_server_files"))
            .context("its files are damaged")?;
        if self.sources.files != Some(ServerFiles::Clean) {
            warn!(
                "its files were copied while it ran, so the last changes may be missing in {}",
                list(files.databases.keys())
            );
        }
        Ok(())
    }

    /// Gives the server its data, and returns the number of its tables.
    pub(crate) fn run(&self) -> Result<usize> {
        let (logins, tables) = (&self.sources.logins, |it: &Holdings| it.databases.values().map(BTreeMap::len).sum());
        let Some(rank) = self.sources.files else { return Ok(tables(&self.load(MOST_TRIED)?)) };
        let back = || self.change("start the server on its restored files", Job::of("return_files", [&self.data]));
        back()?;
        let mut files = failure(self.holdings())?;
        let mut fault = files.as_ref().err().map(|it| it.message().to_owned());
        if matches!(rank, ServerFiles::Clean | ServerFiles::First) && fault.is_none() {
            files = files.and_then(|it| it.serving(logins));
            let checked = match &files {
                Ok(files) if rank == ServerFiles::First => failure(self.check_files(files))?,
                _ => Ok(()),
            };
            match (&files, &checked) {
                (Ok(files), Ok(())) if self.copies.is_empty() => return Ok(tables(files)),
                (Ok(files), Ok(()))
                    if self.copies.iter().all(|it| it.0.starts_with("all ") || files.rows(it.0) > 0) =>
                {
                    warn!("it runs on its restored files, so its dumps weren't loaded");
                    return Ok(tables(files));
                }
                (Err(error), _) | (_, Err(error)) => fault = Some(error.message().to_owned()),
                _ => {}
            }
        }
        if let Some(fault) = &fault {
            ensure!(
                !self.copies.is_empty(),
                "on its restored files, {fault}. There is no dump: try an earlier snapshot"
            );
            warn!("its restored files can't be used ({fault}), so it only has what the dumps have");
        }
        let aside = self.change("move the server's files aside", Job::of("set_files_aside", [&self.data]))?.concat();
        let may_return = fault.is_none() && rank != ServerFiles::Aside;
        let (files, dumps) = (files.unwrap_or_default(), failure(self.load(if may_return { 1 } else { MOST_TRIED }))?);
        let why = match dumps {
            Err(error) if !may_return || self.is_test && error.message().contains("dump") => return Err(error),
            Err(error) => format!("from the dumps, {}", error.message()),
            Ok(dumps) => {
                let (lack, extra) = (list(files.beyond(&dumps)), list(dumps.beyond(&files)));
                let are_files_poor =
                    dumps.databases.keys().any(|it| files.rows(it) <= dumps.rows(it) / 2 && dumps.rows(it) > 0);
                if lack.is_empty() || !may_return || are_files_poor {
                    let more = if lack.is_empty() { String::new() } else { format!(" Only those have {lack}.") };
                    let made = time::format(
                        self.copies.iter().filter_map(|it| it.1.first()).map(|it| it.0).min().unwrap_or_default(),
                    );
                    if !self.is_test || !lack.is_empty() {
                        warn!(
                            "it has the rows of its dumps of {made}. Its restored files, which may have later changes, are in {aside}.{more}"
                        );
                    }
                    return Ok(tables(&dumps));
                }
                format!(
                    "the dumps lack {lack}{}",
                    if extra.is_empty() { extra } else { format!(". Only the dumps have {extra}") }
                )
            }
        };
        back()?;
        self.check_files(&files).context(format!("{why}; `files = \"aside\"` takes the dumps anyway"))?;
        warn!("it runs on its restored files, since {why}");
        Ok(tables(&files.serving(logins)?))
    }

    /// Loads the newest dump of each database that works, of at most `tries`.
    fn load(&self, tries: usize) -> Result<Holdings> {
        let mut copies = self.copies.clone();
        copies.sort_by_key(|(name, all)| (*name != ROLES, all.first().map(|it| it.0)));
        self.change(
            "keep a dump of what the new server has",
            Job::new("look_databases").then("keep_server").arg(&self.container),
        )?;
        for (name, all) in copies {
            let mut fault = None;
            let mut rest = all.iter().take(if self.is_test { 1 } else { tries });
            loop {
                let Some((made, file)) = rest.next() else {
                    return Err(fault.unwrap_or(Error::failed(format!("there is no dump of {name}"))));
                };
                let job = Job::of("use_dump", [file]).then("load_dump").arg(name);
                let job = if name == ROLES { job } else { job.then("count_tables") };
                match failure(self.change(&format!("load {name} from {file}"), job))? {
                    Err(error) => fault = fault.or(Some(error)),
                    Ok(_) => {
                        if fault.is_some() || time::now() - made > 2 * dates::DAY {
                            let why = fault.map(|it| format!("{}. ", it.message())).unwrap_or_default();
                            warn!("{why}{name} is from {file}, which is {} old", time::age(time::now() - made));
                        }
                        break;
                    }
                }
            }
        }
        for login in self.sources.logins.iter().filter(|it| !it.stack.is_empty()) {
            self.change(
                &format!("add the user {}, if the dumps lack it", login.user),
                login_job(login).then("add_login"),
            )?;
        }
        self.holdings()?.serving(&self.sources.logins)
    }

    /// Fails unless each application's user can log in, and sees tables.
    pub(crate) fn try_logins(&self) -> Result<()> {
        let advice = "Mend that, or take it out of the step's `logins`, and resume";
        let locked = self.shell.look(self.job(Job::new("look_databases").then("look_locked_roles")))?;
        for login @ Login { user, database, .. } in &self.sources.logins {
            match failure(self.shell.look(self.job(login_job(login).then("look_login"))))? {
                Ok(answer) if answer == "unknown" => {
                    ensure!(
                        !self.is_test || login.variable.ends_with('/'),
                        "the login of {user} to {database} can't be tried: Compose 2 gives no {}. {advice}",
                        login.variable
                    );
                    warn!("the login of {user} to {database} isn't tried, since its password isn't known")
                }
                Ok(answer) => ensure!(
                    answer.trim().parse().is_ok_and(|it: u64| it > 0),
                    "{user} sees no tables in {database}. {advice}"
                ),
                Err(error) => fail!("{user} can't log in to {database}: {}\n{advice}", error.message()),
            }
        }
        let locked = list(locked.lines().filter_map(|it| it.strip_prefix("locked\t")));
        ensure!(
            locked.is_empty(),
            "the rows are back, but the backup lacks the password of {locked}. In {}, run `alter role NAME password '...'` with \
             the one that its application has, or else `alter role NAME nologin`, and resume",
            self.container
        );
        Ok(())
    }
}

fn login_job(Login { database, user, variable, stack }: &Login) -> Job {
    let job = if stack.is_empty() { Job::default() } else { Job::of("look_at_variables", stack) };
    job.then("look_at_login").args([database, user, variable])
}
