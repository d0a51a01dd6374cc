//! Records a step of a real run as a cassette, for a plugin's tests.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use runbook_language::plan::Uses;
use runbook_model::cassette::{self, Cassette, RecordedStep};
use runbook_model::event::{Event, PluginPin, Record};

use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, LoadedRunbook};
use crate::run_folders::{self, RunSettings};

/// The options of a recording.
pub struct RecordOptions {
    /// The beginning of the run's name. The default is the newest run.
    pub run: Option<String>,
    /// The step. It may be left out if the run has only one.
    pub step: Option<String>,
    /// True to include the contents of files that may be private.
    pub with_private: bool,
    /// The file to create. The default is `STEP.json`.
    pub output: Option<PathBuf>,
}

/// A cassette that was written.
pub struct Recording {
    /// The cassette's file.
    pub file: PathBuf,
    /// The step that was recorded.
    pub step: String,
    /// The number of journal records in the cassette.
    pub records: usize,
    /// The files that may be private. If there are any, the cassette has no contents of files.
    pub private: Vec<String>,
}

/// Writes the calls and answers of one step into a cassette.
pub fn record(options: &RecordOptions, frontend: &Frontend) -> Result<Recording, ControllerError> {
    let run = run_folders::find(options.run.as_deref())?;
    let settings = RunSettings::load(&run)?;
    let mut records = run_folders::read_with_contents(&run)?;
    let step = choose_step(&run, &records, options.step.as_deref())?;
    let LoadedRunbook { runbook, catalog, .. } = load::saved(&settings, frontend)?;
    let trail = runbook.trail(&step).unwrap_or_default();
    let Some(of) = trail.last() else {
        return Err(ControllerError::invalid(format!("the runbook of {run} has no step `{step}`")));
    };
    let Uses::Action { plugin, action } = &of.uses else {
        return Err(ControllerError::usage(format!("the step `{step}` includes a runbook: name one of its steps")));
    };
    let (pin, loaded) = (pinned(&records, plugin, &catalog), catalog.loaded(plugin));
    let (Some(pin), Some(loaded)) = (pin, loaded) else {
        return Err(ControllerError::refused(format!("there is no plugin `{plugin}` any more")));
    };

    let mode_here = |path: &str| std::fs::metadata(path).ok().map(|metadata| metadata.mode());
    let private =
        if options.with_private { Vec::new() } else { cassette::leave_out_private(&mut records, &step, &mode_here) };
    let recorded = RecordedStep { path: &step, action, cluster: of.cluster.as_deref(), allow: &of.allow };
    let cassette = Cassette::record(&records, recorded, pin, &loaded.manifest, &settings.home)
        .map_err(|error| ControllerError::invalid(format!("{run}: {error}")))?;
    let text = cassette.text().map_err(|error| ControllerError::invalid(format!("{run}: {error}")))?;
    let file = options.output.clone().unwrap_or_else(|| PathBuf::from(format!("{}.json", step.replace('/', "-"))));
    write_new(&file, &text)?;
    Ok(Recording { file, step, records: cassette.records.len(), private })
}

/// Returns the named step if the run recorded it. Without a name, returns the only step.
fn choose_step(run: &str, records: &[Record], named: Option<&str>) -> Result<String, ControllerError> {
    let recorded: BTreeSet<&str> = records
        .iter()
        .filter_map(|record| match &record.event {
            Event::StepStarted { instance, .. } => Some(instance.step.as_str()),
            _ => None,
        })
        .collect();
    let list = recorded.iter().copied().collect::<Vec<_>>().join(", ");
    match (named, recorded.len()) {
        (Some(step), _) if recorded.contains(step) => Ok(step.to_owned()),
        (Some(step), _) => {
            Err(ControllerError::usage(format!("nothing of a step `{step}` is recorded in the run {run}"))
                .hint(format!("it has {list}")))
        }
        (None, 1) => Ok(list),
        (None, _) => {
            Err(ControllerError::usage(format!("which step of the run {run}?")).hint(format!("--step, one of {list}")))
        }
    }
}

/// Returns the plugin's version and digest at the start of the run, or the current ones if the journal has none.
fn pinned(records: &[Record], plugin: &str, catalog: &Catalog) -> Option<PluginPin> {
    let recorded = records.iter().find_map(|record| match &record.event {
        Event::RunStarted { plugins, .. } => plugins.iter().find(|pin| pin.name == plugin).cloned(),
        _ => None,
    });
    recorded.or_else(|| catalog.pin(plugin))
}

/// Creates the file and its folder, and never overwrites one: it may be a recording that can't be made again.
fn write_new(file: &std::path::Path, text: &str) -> Result<(), ControllerError> {
    use std::io::Write as _;
    let folder = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    let made = folder.and_then(|()| std::fs::OpenOptions::new().write(true).create_new(true).open(file));
    made.and_then(|mut made| made.write_all(text.as_bytes())).map_err(|error| {
        ControllerError::usage(format!("{}: {error}", file.display())).hint("-o FILE says where it goes")
    })
}
