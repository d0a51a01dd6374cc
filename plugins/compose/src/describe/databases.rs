//! Writes the commands that load the dumps with the servers' own tools.

use super::script::{Helper, quote};
use super::sheet::Sheet;
use crate::catalog::{Container, Server, Stack};
use crate::databases::Engine;
use crate::paths::parent;

const AWAIT: Helper = include_str!("../../scripts/by-hand/await.sh");
const MYSQL: Helper = include_str!("../../scripts/by-hand/mysql.sh");
const POSTGRES: Helper = include_str!("../../scripts/by-hand/postgres.sh");
const REDIS: Helper = include_str!("../../scripts/by-hand/redis.sh");

const POSTGRES_LIMITS: &str =
    "# Not covered: tablespaces, other ports than PGPORT, and TimescaleDB's own steps for a restore.";
const MYSQL_LIMITS: &str =
    "# Not covered: SET PERSIST, and a random password of root. Then log in as the stack's own user.";

impl Sheet<'_> {
    pub(super) fn load_databases(&mut self) {
        let catalog = self.catalog;
        let (caches, servers): (Vec<&Server>, Vec<&Server>) =
            catalog.servers().partition(|server| server.engine == Engine::Redis);
        self.script.section("Give each Redis its dump before it starts.");
        caches.into_iter().for_each(|server| self.put_redis(server));

        self.script.section("Start the database servers alone, and load their dumps. That replaces their databases.");
        let is_server = |container: &Container| servers.iter().any(|server| server.runs_in(container));
        let is_first = |_: &Stack, container: &Container| {
            is_server(container)
                || catalog.containers().any(|(_, it)| is_server(it) && it.needs.contains(&container.name))
        };
        self.start(is_first);
        for server in &servers {
            let helpers =
                if server.engine == Engine::Postgres { [POSTGRES_LIMITS, POSTGRES] } else { [MYSQL_LIMITS, MYSQL] };
            [AWAIT].into_iter().chain(helpers).for_each(|helper| self.script.define(helper));
            self.choose_container(&server.container);
            let folder = self.fetched(&server.settings.snapshot, &parent(&server.settings.path));
            self.script.command(&server.engine.function("load_*"), [folder]);
        }
    }

    fn put_redis(&mut self, server: &Server) {
        let Some(stored) = server.databases.first().map(|database| &database.dump) else { return };
        let dump = self.fetched(&stored.snapshot, &format!("{}/dump", stored.path));
        // The entries are the snapshot, the folder of the logs, and the single log that Redis takes if it lacks that.
        let [snapshot, _, log] = &server.entries[..] else {
            self.script
                .comment(&format!("{} has no volume. Change /data if its files are elsewhere.", server.container));
            self.choose_container(&server.container);
            self.script.command("chmod 644", [dump.clone()]);
            return self.script.command("docker cp", [dump, format!("\"$c\":{}", quote("/data/dump.rdb"))]);
        };
        self.script.define(REDIS);
        if let Some((owner, _)) = self.catalog.volume_of(snapshot).and_then(|volume| volume.anonymous.as_ref()) {
            self.choose_container(owner);
        }
        for file in [snapshot, log] {
            let words = [dump.clone(), self.destination(file)];
            self.script.command("put_redis", words);
        }
    }
}
