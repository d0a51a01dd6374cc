//! Cassettes: the calls and answers of one step of a real run, in a file that plugin tests replay without hosts or
//! clusters.
//!
//! A cassette holds a subset of the journal's plain text. It has no encrypted values, no other steps, no diffs and no
//! priors. As in the journal, secrets appear by name and addresses are included. So are the contents of files, unless
//! one of the files may be private. The user's home directory is written as `/home/user`.

mod privacy;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::call::Prior;
use crate::contents;
use crate::delta::sha256;
use crate::event::{Diff, Event, Instance, PluginPin, Record, VERSION, Verb};
use crate::grant::Allow;
use crate::history::{self, History, RecordedAttempt};
use crate::manifest::Manifest;
use crate::state::TransitionError;

/// The format version that is written, and the only one that is read.
const FORMAT: u32 = 1;

/// The maximum size of a cassette, in bytes.
pub const MAX_CASSETTE_BYTES: usize = 32 << 20;

/// The path that replaces the user's home directory.
const GENERIC_HOME: &str = "/home/user";

/// The maximum length of a path on common systems, in characters.
const MAX_PATH_CHARS: usize = 4096;

/// A recorded step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cassette {
    /// The version of the format.
    pub cassette: u32,
    /// The plugin that was recorded.
    pub plugin: PluginPin,
    /// The SHA-256 of the plugin's manifest as JSON, in lower-case hex.
    pub manifest_sha256: String,
    /// The name of the action.
    pub action: String,
    /// The name of the step.
    pub step: String,
    /// The name of the step's cluster, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The step's `allow` key.
    pub allow: Allow,
    /// The records of the step's calls and answers.
    pub records: Vec<Record>,
}

/// The reason why a cassette can't be recorded, read or written.
#[derive(Debug, thiserror::Error)]
pub enum CassetteError {
    /// The journal has no records of this step.
    #[error("nothing of the step `{0}` is recorded")]
    Nothing(String),
    /// The cassette exceeds the size limit.
    #[error("it is larger than {} MiB", MAX_CASSETTE_BYTES >> 20)]
    Large,
    /// The text isn't a cassette.
    #[error("it is no cassette: {0}")]
    Unreadable(#[from] serde_json::Error),
    /// The cassette has this unsupported version.
    #[error("it is a cassette of version {0}, and this program reads version {FORMAT}")]
    Version(u64),
    /// The records are in an impossible order.
    #[error("its records cannot follow each other: {0}")]
    Records(#[from] TransitionError),
}

/// The step to record, as the runbook defines it.
#[derive(Debug, Clone, Copy)]
pub struct RecordedStep<'a> {
    /// The path of the step in the run, such as `outer/inner`.
    pub path: &'a str,
    /// The action that the step uses, without the plugin's name.
    pub action: &'a str,
    /// The cluster that the step names.
    pub cluster: Option<&'a str>,
    /// The step's `allow` key.
    pub allow: &'a Allow,
}

impl Cassette {
    /// Makes a cassette from the journal of a run. `home` is the home directory of the user who ran it.
    ///
    /// # Errors
    ///
    /// The step never started in this run.
    pub fn record(
        records: &[Record],
        step: RecordedStep<'_>,
        plugin: PluginPin,
        manifest: &Manifest,
        home: &str,
    ) -> Result<Self, CassetteError> {
        let RecordedStep { path: step, action, cluster, allow } = step;
        let mut kept = Vec::new();
        for record in records {
            match &record.event {
                // A later undo, redo or manual completion isn't part of the recording.
                Event::Reopened { verb: Verb::Undo | Verb::Redo | Verb::Done, .. } => break,
                Event::RunStarted { .. } | Event::Reopened { .. } => {}
                event if instance_of(event).is_some_and(|instance| instance.is_of(step)) => {}
                _ => continue,
            }
            kept.extend(strip_for_replay(record.event.clone()).map(|event| (record.at, event)));
        }

        if !kept.iter().any(|(_, event)| matches!(event, Event::StepStarted { .. })) {
            return Err(CassetteError::Nothing(step.to_owned()));
        }

        let numbered = (1..).zip(kept).map(|(seq, (at, event))| Record { seq, at, event }).collect();
        let cassette = Self {
            cassette: FORMAT,
            plugin,
            manifest_sha256: manifest_digest(manifest),
            action: action.to_owned(),
            step: step.to_owned(),
            cluster: cluster.map(str::to_owned),
            allow: allow.clone(),
            records: numbered,
        };

        let mut plain = serde_json::to_value(&cassette)?;
        if home.len() > 1 {
            replace_home(&mut plain, home.trim_end_matches('/'));
        }
        Ok(serde_json::from_value(plain)?)
    }

    /// Parses the text of a cassette file.
    ///
    /// # Errors
    ///
    /// The text isn't a cassette, is too large, or has another version.
    pub fn read(text: &str) -> Result<Self, CassetteError> {
        if text.len() > MAX_CASSETTE_BYTES {
            return Err(CassetteError::Large);
        }
        let value: Value = serde_json::from_str(text)?;
        match value["cassette"].as_u64() {
            Some(version) if version != u64::from(FORMAT) => Err(CassetteError::Version(version)),
            _ => Ok(serde_json::from_value(value)?),
        }
    }

    /// Returns the text of the cassette file.
    ///
    /// # Errors
    ///
    /// The text is too large.
    pub fn text(&self) -> Result<String, CassetteError> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        if text.len() > MAX_CASSETTE_BYTES { Err(CassetteError::Large) } else { Ok(text) }
    }

    /// Returns each recorded attempt, and the history of the whole recording.
    ///
    /// # Errors
    ///
    /// The records are in an impossible order.
    pub fn attempts(&self) -> Result<(Vec<RecordedAttempt>, History), CassetteError> {
        let attempts = history::attempts(self.records.iter().cloned())?;
        let mut history = History::default();
        self.records.iter().cloned().try_for_each(|record| history.read(record))?;
        Ok((attempts, history))
    }
}

/// Removes all file contents from the records if one of the step's files may be private, and returns those files.
/// `local_mode` gives the mode of a file on this computer.
pub fn leave_out_private(records: &mut [Record], step: &str, local_mode: &dyn Fn(&str) -> Option<u32>) -> Vec<String> {
    let is_of_step = |record: &Record| instance_of(&record.event).is_some_and(|instance| instance.is_of(step));
    let own: Vec<Record> = records.iter().filter(|record| is_of_step(record)).cloned().collect();
    let private = privacy::private_files(&own, local_mode);
    if !private.is_empty() {
        records.iter_mut().for_each(|record| drop(contents::take(&mut record.event)));
    }
    private
}

/// Returns the digest by which a cassette pins a manifest.
pub fn manifest_digest(manifest: &Manifest) -> String {
    sha256(&serde_json::to_vec(manifest).unwrap_or_default())
}

fn instance_of(event: &Event) -> Option<Instance> {
    serde_json::to_value(event).ok().and_then(|event| serde_json::from_value(event["instance"].clone()).ok())
}

/// Strips an event of everything that a replay doesn't need. `None` if the whole event isn't needed.
fn strip_for_replay(event: Event) -> Option<Event> {
    Some(match event {
        Event::Log { .. }
        | Event::Progress { .. }
        | Event::Drilled { .. }
        | Event::TookOver { .. }
        | Event::StateRead { .. }
        | Event::UndoNote { .. }
        | Event::Secret { .. }
        | Event::Confirmed { .. } => return None,
        Event::RunStarted { verb, .. } => Event::RunStarted {
            run: "cassette".to_owned(),
            version: VERSION.to_owned(),
            program: String::new(),
            verb,
            runbook: String::new(),
            file: String::new(),
            sha256: String::new(),
            steps: Vec::new(),
            plugins: Vec::new(),
            inputs: json!({}),
            pid: 0,
            boot_id: String::new(),
            rto_ms: None,
        },
        Event::Reopened { verb, session, .. } => Event::Reopened {
            verb,
            session,
            program: String::new(),
            sha256: String::new(),
            steps: Vec::new(),
            plugins: Vec::new(),
            edits: Vec::new(),
            force: false,
            step: None,
            pid: 0,
            boot_id: String::new(),
        },
        Event::Looked { instance, call, request, response, .. } => {
            Event::Looked { instance, call, request, response, elapsed_us: 0, kept: None }
        }
        Event::Intended { instance, call, request, jail, undoes, .. } => {
            let diff = Diff { summary: String::new(), text: None };
            Event::Intended { instance, call, request, prior: Prior::None, diff, jail, undoes, kept: None }
        }
        Event::Deferred { instance, call, request, jail, .. } => {
            Event::Deferred { instance, call, request, jail, kept: None }
        }
        event => event,
    })
}

/// Replaces the user's home directory with [`GENERIC_HOME`] in all strings and keys.
fn replace_home(value: &mut Value, home: &str) {
    match value {
        Value::String(text) if text.contains(home) => *text = with_generic_home(text, home),
        Value::Array(items) => items.iter_mut().for_each(|item| replace_home(item, home)),
        Value::Object(map) => {
            if map.keys().any(|key| key.contains(home)) {
                *map = std::mem::take(map)
                    .into_iter()
                    .map(|(key, value)| (with_generic_home(&key, home), value))
                    .collect();
            }
            map.values_mut().for_each(|item| replace_home(item, home));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Replaces the user's home directory with [`GENERIC_HOME`] in a string.
///
/// Paths that merely contain the same letters stay, such as `/rootfs` and `/srv/root` for the home `/root`. They must
/// still match the plugin's manifest, which isn't rewritten.
fn with_generic_home(text: &str, home: &str) -> String {
    let (mut out, mut done) = (String::with_capacity(text.len()), 0);
    for (at, _) in text.match_indices(home) {
        let (before, after) = (&text[..at], &text[at + home.len()..]);
        let of_path = |c: &char| c.is_alphanumeric() || "._-/".contains(*c);
        let path: String = before.chars().rev().take(MAX_PATH_CHARS).take_while(of_path).collect();
        let is_deeper = path.ends_with('/') && path.contains(|c| c != '/');
        let mut next = after.chars();
        let is_longer = match next.next() {
            // A dot continues the name, unless it ends a sentence.
            Some('.') => next.next().is_some_and(char::is_alphanumeric),
            Some(c) => c.is_alphanumeric() || "_-".contains(c),
            None => false,
        };

        if !is_deeper && !is_longer {
            out.push_str(&text[done..at]);
            out.push_str(GENERIC_HOME);
            done = at + home.len();
        }
    }
    out.push_str(&text[done..]);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_home_and_nothing_that_looks_like_it() {
        for (text, home, wanted) in [
            ("/home/ann/.kube/config", "/home/ann", "/home/user/.kube/config"),
            ("/home/ann", "/home/ann", "/home/user"),
            ("PATH=/home/ann/bin:/home/ann/.local/bin", "/home/ann", "PATH=/home/user/bin:/home/user/.local/bin"),
            ("-I/home/ann/include file:///home/ann/x", "/home/ann", "-I/home/user/include file:///home/user/x"),
            ("It is in /home/ann. Or in \"/home/ann\"?", "/home/ann", "It is in /home/user. Or in \"/home/user\"?"),
            ("/home/annette/x /home/ann-2 /home/ann.old", "/home/ann", "/home/annette/x /home/ann-2 /home/ann.old"),
            ("/rootfs/etc /root/x /srv/root/x", "/root", "/rootfs/etc /home/user/x /srv/root/x"),
            ("/home/änn/ö", "/home/änn", "/home/user/ö"),
            ("/roots", "/root", "/roots"),
        ] {
            assert_eq!(with_generic_home(text, home), wanted);
        }
    }
}
