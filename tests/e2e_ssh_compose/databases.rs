//! A stack with the database servers that `recovery.rs` lacks: MySQL, Valkey and Redis.

use runbook_tests::LAB_REGISTRY;

use crate::house::{House, RECOVER, SAVE};

/// Redis has its default settings, with which it writes no file when it starts. Valkey writes one.
const STACK: &str = r#"
sudo install -d -o "$USER" /srv/wiki
cd /srv/wiki
cat > compose.yaml << 'F'
services:
  db:
    image: REGISTRY/mysql:9
    environment: { MYSQL_ROOT_PASSWORD: roots-own, MYSQL_DATABASE: wiki, MYSQL_USER: ann, MYSQL_PASSWORD: annas-own }
    volumes: ["db:/var/lib/mysql"]
  queue:
    image: REGISTRY/valkey:9
    command: valkey-server --appendonly yes --requirepass valkeys-own
    volumes: ["queue:/data"]
  sessions:
    image: REGISTRY/redis:7
    volumes: ["sessions:/data"]
volumes:
  db:
  queue:
  sessions:
F
docker compose up -d
"#;

/// The clients log in over the stack's network, as an application does.
const MYSQL: &str = "docker exec -e MYSQL_PWD=annas-own wiki-db-1 mysql -h db -u ann -NB wiki -e";
const VALKEY: &str = "docker exec -e REDISCLI_AUTH=valkeys-own wiki-sessions-1 redis-cli -h queue";
const REDIS: &str = "docker exec wiki-queue-1 valkey-cli -h sessions";

#[test]
fn mysql_valkey_and_redis_come_back_on_another_machine() {
    let house = House::new();
    for (image, reference) in [("mysql", "mysql:9"), ("valkey", "valkey:9"), ("redis", "redis:7")] {
        house.lab.publish(image, reference);
    }
    let old = house.start_docker("h1");
    old.sh(&STACK.replace("REGISTRY", LAB_REGISTRY));
    old.wait_for(&format!("{MYSQL} 'select 1' && {VALKEY} ping && {REDIS} ping"));
    old.sh(&format!("{MYSQL} \"create table pages (title text); insert into pages values ('Home'), ('Garden')\""));
    old.sh(&format!("{VALKEY} rpush jobs index mail; {REDIS} set ann logged-in"));
    house.nas_is("h1");
    house.env.run(&SAVE).ok().nowhere("roots-own").nowhere("annas-own").nowhere("valkeys-own");
    drop(old);

    house.nas_is("h2");
    let new = house.start_docker("h2");
    house.env.run(&RECOVER).ok().nowhere("roots-own").nowhere("annas-own").nowhere("valkeys-own");
    assert_eq!(new.sh(&format!("{MYSQL} 'select title from pages order by title'")), "Garden\nHome");
    assert_eq!(new.sh(&format!("{VALKEY} lrange jobs 0 -1")), "index\nmail");
    assert_eq!(new.sh(&format!("{REDIS} get ann")), "logged-in");
    house.env.run(&RECOVER).ok().stdout_has(" 0 changed,");
}
