//! Finds the configuration of a stack among the files of its project.

use runbook_sdk::prelude::*;

/// Where a stack's configuration is, and whether it is there.
pub(crate) struct Configuration {
    pub(crate) path: String,
    pub(crate) found: bool,
}

/// The stack's configuration: beside the project file, or where that says.
pub(crate) fn configuration(
    machine: &Machine,
    project: &str,
    stack: &str,
    config_file: Option<&String>,
) -> Result<Configuration> {
    let files = machine.files();
    let Some(entries) = files.list(project).if_found()? else {
        fail!("there is no directory {project} on {}: check the project out there first", machine.name());
    };
    let is_there = |name: &&str| entries.iter().any(|entry| entry.name == *name);
    let Some(file) = ["Pulumi.yaml", "Pulumi.yml", "Pulumi.json"].into_iter().find(is_there) else {
        fail!("{project} on {} has no Pulumi.yaml: `project` is the directory that has it", machine.name());
    };
    if let Some(path) = config_file {
        return Ok(Configuration { path: path.clone(), found: files.exists(path)? });
    }
    let directory = match config_dir(&files.read_text(&format!("{project}/{file}"))?) {
        Ok(None) => project.to_owned(),
        Ok(Some(directory)) if directory.split('/').any(|part| part == "..") => invalid!(
            "{project}/{file} on {} has the configuration of its stacks in {directory}, outside of the project: name the file \
                 of this stack with `config_file`",
            machine.name()
        ),
        Ok(Some(directory)) => format!("{project}/{}", directory.trim_matches('/')),
        Err(why) => fail!("{project}/{file} on {} cannot be read: {why}", machine.name()),
    };
    let names = config_names(stack);
    let entries = files.list(&directory).if_found()?.unwrap_or_default();
    let found = names.iter().find(|name| entries.iter().any(|entry| entry.name == **name));
    Ok(Configuration { path: format!("{directory}/{}", found.unwrap_or(&names[0])), found: found.is_some() })
}

/// "prod" of "organization/homeslice/prod".
pub(crate) fn last(stack: &str) -> &str {
    stack.rsplit('/').next().unwrap_or(stack)
}

/// Where a project has the configuration of its stacks, if not beside its own file. `config: DIR` is the old way to say it.
fn config_dir(project: &str) -> Result<Option<String>, String> {
    let project: Value = runbook_yaml::from_str(project).map_err(|error| error.to_string())?;
    let directory = project["stackConfigDir"].as_str().or(project["config"].as_str());
    Ok(directory.map(str::to_owned).filter(|directory| !matches!(directory.as_str(), "" | "." | "./")))
}

/// Names of the file with a stack's configuration.
fn config_names(stack: &str) -> [String; 3] {
    ["yaml", "yml", "json"].map(|extension| format!("Pulumi.{}.{extension}", last(stack)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_is_where_the_project_says() {
        assert_eq!(config_names("prod")[0], "Pulumi.prod.yaml");
        assert_eq!(config_dir("name: home\nstackConfigDir: stacks # all\n"), Ok(Some("stacks".to_owned())));
        assert_eq!(config_dir("name: home\nconfig: stacks/\n"), Ok(Some("stacks/".to_owned())));
        assert_eq!(config_dir("name: home\nconfig: { a: 1 }\n"), Ok(None));
        assert_eq!(config_dir("{ \"name\": \"home\" }"), Ok(None));
        assert!(config_dir("name: [").is_err());
    }
}
