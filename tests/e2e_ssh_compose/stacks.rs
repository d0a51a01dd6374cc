//! The stacks of a house, and a look at their data.

use runbook_tests::{DockerHost, LAB_REGISTRY, LOGIN_FREE};

use crate::house::{House, PASSWORD, RECOVER, SAVE};

pub(crate) const DB_PASSWORD: &str = "correct horse battery";

/// A generation of Compose.
pub(crate) struct Compose {
    command: &'static str,
    /// Stands between the parts of a container's name.
    separator: char,
}

pub(crate) const CURRENT: Compose = Compose { command: "docker compose", separator: '-' };
pub(crate) const DEBIANS: Compose = Compose { command: "docker-compose", separator: '_' };

/// Three stacks: one with PostgreSQL and a volume, one with SQLite, one of files alone.
const STACKS: &str = r#"
sudo chown "$USER" /srv
mkdir -p /srv/photos/initdb.d /srv/notes/data /srv/web/html /srv/certificates
cat > /srv/photos/compose.yaml << 'F'
services:
  db:
    image: REGISTRY/postgres:18
    restart: unless-stopped
    environment: { POSTGRES_USER: app, POSTGRES_DB: photos, POSTGRES_PASSWORD: "${DB_PASSWORD}" }
    healthcheck: { test: [CMD, pg_isready, -U, app], interval: 2s, retries: 300 }
    volumes: ["db:/var/lib/postgresql", "./initdb.d:/docker-entrypoint-initdb.d:ro"]
  app:
    image: REGISTRY/busy:1
    restart: unless-stopped
    volumes: ["thumbnails:/thumbnails"]
    depends_on: { db: { condition: service_healthy } }
volumes:
  db:
  thumbnails:
F
echo 'DB_PASSWORD=SECRET' > /srv/photos/.env
chmod 600 /srv/photos/.env
# What PostGIS does, too: a new database is never empty. It takes a while, in which the container is healthy already.
echo 'select pg_sleep(6); create table made_by_the_image (n int)' > /srv/photos/initdb.d/first.sql
cat > /srv/notes/docker-compose.yml << 'F'
services:
  notes:
    image: REGISTRY/busy:1
    volumes: ["./data:/data"]
  migrate:
    image: REGISTRY/busy:1
    command: "true"
F
sqlite3 /srv/notes/data/notes.db "create table notes (text); insert into notes values ('milk'), ('eggs')"
cat > /srv/web/docker-compose.yml << 'F'
services:
  web:
    image: REGISTRY/busy:1
    volumes: ["./html:/www:ro", "/srv/certificates:/certificates"]
F
echo '<h1>Home</h1>' > /srv/web/html/index.html
# What a proxy and a house need besides: links to the newest certificates, and settings in a hidden folder.
ln -s home.key /srv/certificates/live
mkdir /srv/web/html/.storage
echo users > /srv/web/html/.storage/auth
echo key > /srv/certificates/home.key
chmod 640 /srv/certificates/home.key
sudo chown 33:33 /srv/certificates/home.key
"#;

impl Compose {
    /// Shell that sets `$db` and `$app` to the containers of the stack `photos`.
    fn containers(&self) -> String {
        format!("db=photos{0}db{0}1 app=photos{0}app{0}1", self.separator)
    }

    /// Starts the stacks on the first machine as its login user, fills them, and saves them.
    pub(crate) fn start_and_save(&self, house: &House, docker: &DockerHost<'_>) {
        house.lab.publish("busybox", "busy:1");
        house.lab.publish("postgres", "postgres:18");
        docker.sh(&STACKS.replace("REGISTRY", LAB_REGISTRY).replace("SECRET", DB_PASSWORD));
        docker.sh(&format!("for stack in photos notes web; do cd /srv/$stack; {} up -d; done", self.command));
        docker.wait_for(&format!("{}; docker exec $db pg_isready -h db", self.containers()));
        docker.sh(&format!("{}\n{FILL}", self.containers()));
        self.assert_whole(docker);
        house.nas_is("h1");
        house.env.run(&SAVE).ok().nowhere(DB_PASSWORD).nowhere(PASSWORD);
    }

    /// Checks that the machine has all data, and that another recovery finds nothing to do.
    pub(crate) fn assert_recovered(&self, house: &House, docker: &DockerHost<'_>) {
        self.assert_whole(docker);
        house.env.run(&RECOVER).ok().stdout_has(" 0 changed,");
    }

    fn assert_whole(&self, docker: &DockerHost<'_>) {
        let running = "notes-notes-1\nphotos-app-1\nphotos-db-1\nweb-web-1".replace('-', &self.separator.to_string());
        let whole = format!(
            "1000|photo 1\nthumbnail\nmilk\neggs\n<h1>Home</h1>\nusers\nhome.key\n640 33\n600 {LOGIN_FREE}\n{running}"
        );
        assert_eq!(docker.sh(&format!("{} password='{DB_PASSWORD}'\n{LOOK}", self.containers())), whole);
    }
}

const FILL: &str = r#"
docker exec $db psql -U app -d photos -c 'create table photos (name text)' -c "insert into photos select 'photo ' || n from generate_series(1, 1000) n"
docker exec $app sh -c 'echo thumbnail > /thumbnails/1.jpg'
"#;

/// Prints the data as their owner would look at them. The application has to reach its database by name, over the stack's network.
const LOOK: &str = r#"
docker exec $app nc db 5432 -e true
docker exec -e PGPASSWORD="$password" $db psql -h db -U app -d photos -Atc 'select count(*), min(name) from photos'
docker exec $app cat /thumbnails/1.jpg
sqlite3 -readonly /srv/notes/data/notes.db 'select * from notes'
cat /srv/web/html/index.html /srv/web/html/.storage/auth
readlink /srv/certificates/live
stat -c '%a %u' /srv/certificates/home.key
stat -c '%a %U' /srv/photos/.env
docker ps --format '{{.Names}}' | sort
"#;
