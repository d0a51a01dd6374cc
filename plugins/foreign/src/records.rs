//! Reads Docker's own records of its containers: `config.v2.json` and `hostconfig.json`.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::paths::{file_name, is_volume_name, join, parent};
use crate::stacks::{Mount, Network, Service};

pub(crate) const FILES: [&str; 2] = ["config.v2.json", "hostconfig.json"];

#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    pub(crate) series: usize,
    /// Its folder in the snapshot.
    pub(crate) source: String,
    /// True if it ran, or would have started at the next boot.
    pub(crate) ran: bool,
    pub(crate) is_stopped_by_hand: bool,
    /// Compose's labels, without their common beginning.
    labels: BTreeMap<String, String>,
    /// It has the container's name.
    pub(crate) service: Service,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl Record {
    /// Finds the records among texts. An error is the path of one that can't be read.
    pub(crate) fn find(series: usize, texts: &BTreeMap<String, String>) -> Vec<Result<Self, String>> {
        let read = |path: &String| {
            let [own, host] =
                FILES.map(|name| serde_json::from_str::<Value>(texts.get(&join(parent(path), name))?).ok());
            let record =
                own.zip(host).map(|(own, host)| Self::read(&own, &host)).filter(|it| is_volume_name(&it.service.name));
            record.map(|it| Self { series, source: parent(path).to_owned(), ..it }).ok_or_else(|| path.clone())
        };
        let all = texts.keys().filter(|path| file_name(path) == FILES[0]).map(read);
        all.filter(|it| !it.as_ref().is_ok_and(|it| it.label("oneoff") == "True")).collect()
    }

    fn read(own: &Value, host: &Value) -> Self {
        let (config, name) = (&own["Config"], text(&own["Name"]).trim_start_matches('/').to_owned());
        let mount = |(target, it): (&String, &Value)| {
            let place = text(&it[if it["Type"] == "volume" { "Name" } else { "Source" }]);
            let is_added = it["Type"] == "volume"
                && !host.to_string().contains(&format!("\"{place}"))
                && items(&host["VolumesFrom"]).count() == 0;
            (!place.is_empty()).then(|| Mount {
                place,
                target: target.clone(),
                is_read_only: it["RW"] == false,
                is_added,
                ..Mount::default()
            })
        };
        let network = |(name, it): (&String, &Value)| Network {
            name: name.clone(),
            is_external: true,
            address: text(&it["IPAMConfig"]["IPv4Address"]),
            aliases: items(&it["Aliases"]).map(text).collect(),
        };
        let ports = members(&host["PortBindings"]).flat_map(|(port, all)| {
            items(all).map(move |it| (text(&it["HostIp"]), format!("{}/{}", text(&it["HostPort"]), file_name(port))))
        });
        let variables = items(&config["Env"]).filter_map(|it| it.as_str()?.split_once('='));
        let is_made = |it: &Network| !["bridge", "host", "none"].contains(&it.name.as_str());
        let service = Service {
            image: text(&config["Image"]),
            environment: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            mounts: members(&own["MountPoints"]).filter_map(mount).collect(),
            networks: members(&own["NetworkSettings"]["Networks"]).map(network).filter(is_made).collect(),
            published: ports.collect(),
            devices: items(&host["Devices"]).map(|it| text(&it["PathOnHost"])).collect(),
            needs_gpu: host["DeviceRequests"].to_string().contains("gpu"),
            network_mode: text(&host["NetworkMode"]),
            user: text(&config["User"]),
            container_name: name.clone(),
            name,
            ..Service::default()
        };
        let labels = members(&config["Labels"])
            .filter_map(|(key, it)| Some((key.strip_prefix("com.docker.compose.")?.to_owned(), text(it))));
        let (policy, is_stopped_by_hand) = (&host["RestartPolicy"]["Name"], own["HasBeenManuallyStopped"] == true);
        let ran =
            own["State"]["Running"] == true || policy == "always" || policy == "unless-stopped" && !is_stopped_by_hand;
        Self { ran, is_stopped_by_hand, labels: labels.collect(), service, ..Self::default() }
    }

    pub(crate) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    /// Returns the files that a label lists.
    pub(crate) fn paths(&self, name: &str) -> Vec<String> {
        let names = self.label(name).split(',').filter(|it| !it.is_empty());
        names.map(|it| join(self.label("project.working_dir"), it)).collect()
    }
}
