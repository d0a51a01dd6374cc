#!/bin/bash
# Services as people set them up. `add_NAME` runs on the saved host, after `packages_of` are installed. `check_NAME` uses
# real clients on `vault` against $ADDRESS, or looks at the machine $HOST. $MARK is in all data.

packages_of() {
  for service; do
    case $service in
      nginx) echo nginx openssl ;;
      mariadb | redis) echo "$service-server" ;;
      mosquitto) echo mosquitto mosquitto-clients ;;
      samba) echo samba acl ;;
      program) echo busybox-static sqlite3 acl ;;
      stack) echo docker.io docker-compose busybox-static ;;
      held) echo hello logrotate libcap2-bin ;;
      locked) echo nftables ;;
      *) echo "$service" ;;
    esac
  done
}

answers() { [[ $(on "$1" "$2") = *"$MARK"* ]] || die "$2"; }

add_nginx() {
  openssl req -x509 -nodes -newkey ed25519 -subj /CN=nas.test -keyout /etc/ssl/private/nas.key -out /etc/ssl/certs/nas.crt
  rm /etc/nginx/sites-enabled/default
  mkdir -p /var/www/site /var/log/site
  echo "$MARK" > /var/www/site/index.html
  echo 'server { listen 80 default_server; listen 443 ssl; root /var/www/site; access_log /var/log/site/access;
    ssl_certificate /etc/ssl/certs/nas.crt; ssl_certificate_key /etc/ssl/private/nas.key; }' > /etc/nginx/sites-available/site
  ln -s ../sites-available/site /etc/nginx/sites-enabled/
  systemctl restart nginx
}
check_nginx() {
  # The first check remembers the certificate.
  on vault "[ -e /root/nas.crt ] || echo '$(on "$HOST" 'cat /etc/ssl/certs/nas.crt')' > /root/nas.crt"
  answers vault "curl -sS --cacert /root/nas.crt --resolve nas.test:443:$ADDRESS https://nas.test/"
}

add_postgresql() {
  echo 'host all all 198.19.0.0/24 scram-sha-256' | tee -a /etc/postgresql/*/main/pg_hba.conf
  install -d -o postgres /srv/space
  echo "$MARK" > /srv/space/note
  runuser -u postgres -- psql -v ON_ERROR_STOP=1 <<SQL
alter system set listen_addresses = '*'; create user wiki password 'hush-wiki';
create tablespace space location '/srv/space'; create database wiki owner wiki tablespace space;
\c wiki
set role wiki; create table pages as select '$MARK' as text, generate_series(1, 500) as id;
SQL
  pg_ctlcluster "$(ls /etc/postgresql)" main restart
}
check_postgresql() {
  answers "$HOST" 'cat /srv/space/note'
  answers vault "psql postgres://wiki:hush-wiki@$ADDRESS/wiki -c 'select text from pages where id = 500'"
}

add_mariadb() {
  systemctl stop mariadb
  cp -a /var/lib/mysql /mnt/data
  echo '/mnt/data/mysql /var/lib/mysql none bind' >> /etc/fstab
  mount /var/lib/mysql
  systemctl start mariadb
  mariadb-tzinfo-to-sql /usr/share/zoneinfo/Europe/Berlin Berlin | mariadb mysql
  mariadb -e "install soname 'auth_ed25519'; create role clerk; create user ed identified via ed25519 using password('a'); grant clerk to ed"
  mariadb -e "create database shop; create table shop.goods as select '$MARK' as text; grant all on shop.* to shop identified by 'hush-shop'"
}
check_mariadb() {
  on "$HOST" 'systemctl daemon-reload; systemctl show -p Before var-lib-mysql.mount | grep local-fs.target'
  answers "$HOST" 'mariadb -h 127.0.0.1 -u shop -phush-shop -e "select * from shop.goods where convert_tz(now(), \"+0:00\", \"Berlin\")"'
}

add_redis() {
  printf '%s\n' 'port 0' 'unixsocket /run/redis/own' 'requirepass "hush- a"' >> /etc/redis/redis.conf
  systemctl restart redis-server
  redis-cli -s /run/redis/own -a 'hush- a' set mark "$MARK"
}
check_redis() { answers "$HOST" 'redis-cli -s /run/redis/own -a "hush- a" get mark'; }

add_mosquitto() {
  mosquitto_passwd -c -b /etc/mosquitto/users lamp hush-lamp
  chown mosquitto: /etc/mosquitto/users
  printf 'listener 1883\npassword_file /etc/mosquitto/users\n' > /etc/mosquitto/conf.d/home.conf
  systemctl restart mosquitto
  mosquitto_pub -u lamp -P hush-lamp -q 1 -r -t mark -m "$MARK"
}
check_mosquitto() { answers vault "mosquitto_sub -h $ADDRESS -u lamp -P hush-lamp -t mark -C 1 -W 20"; }

add_samba() {
  useradd -m -u 1001 bob
  useradd -m -u 1005 eve
  install -d -o eve -m 2700 '/mnt/data/family photos'
  setfacl -m u:bob:rwx,d:u:bob:rwx '/mnt/data/family photos'
  echo "$MARK" | install -o bob -m 600 /dev/stdin '/mnt/data/family photos/cat'
  printf 'hush-bob\nhush-bob\n' | smbpasswd -sa bob
  printf '[photos]\npath = /mnt/data/family photos\nread only = no\n' >> /etc/samba/smb.conf
  systemctl restart smbd
}
check_samba() {
  answers vault "smbclient //$ADDRESS/photos -U bob%hush-bob -c 'get cat -'"
  on "$HOST" "[ \$(stat -c %u:%U:%a /mnt/data/family*) = 1005:eve:2770 ]"
}

add_dnsmasq() { printf 'no-resolv\ntxt-record=nas.test,%s\n' "$MARK" >> /etc/dnsmasq.conf; systemctl restart dnsmasq; }
check_dnsmasq() { answers vault "dig @$ADDRESS nas.test txt"; }

add_program() {
  useradd -r -u 600 meter
  mkdir -p /opt/meter/data
  cp /bin/busybox /opt/meter/httpd
  sqlite3 /opt/meter/data/meter.db "pragma journal_mode = wal; create table readings as select '$MARK'"
  echo 'sqlite3 meter.db "select * from readings" > index.html; exec /opt/meter/httpd -f -p 8123 5< meter.db' > /usr/bin/meter
  chown -R meter: /opt/meter/data
  chmod go= -R /opt/meter/data
  setfacl -m u:ann:r /opt/meter/data/meter.db
  printf '[Service]\nUser=meter\nWorkingDirectory=/opt/meter/data\nExecStart=sh -e /usr/bin/meter\n[Install]\nWantedBy=multi-user.target\n' \
    > /etc/systemd/system/meter.service
  systemctl enable --now meter
}
check_program() {
  eventually on vault "curl -f $ADDRESS:8123"
  answers vault "curl -sS $ADDRESS:8123"
  [ "$HOST" = nas ] || on "$HOST" 'getfacl -p /opt/meter/data/meter.db | grep user:ann'
}

add_cron() {
  echo "$MARK" | install -o ann -m 600 /dev/stdin /home/ann/mark
  printf '%s cp /home/ann/mark /run/lock/cron\n' @reboot '* * * * *' | crontab -u ann -
}
check_cron() { eventually on "$HOST" "grep $MARK /run/lock/cron"; }

add_stack() {
  command -v docker || apt-get install -y --no-install-recommends docker-cli
  tar -C /bin -c busybox | docker import - web:1
  mkdir -p /srv/stacks/web/html
  echo "$MARK" | tee /srv/stacks/web/html/index.html /srv/stacks/notes
  echo 'services: { web: { image: "web:1", command: /busybox httpd -f -h /html, restart: always, stop_signal: SIGKILL,
    ports: ["8080:80"], volumes: ["./html:/html"] } }' > /srv/stacks/web/compose.yaml
  docker-compose -f /srv/stacks/web/compose.yaml up -d
}
check_stack() { answers vault "curl -sS $ADDRESS:8080"; answers "$HOST" 'cat /srv/stacks/notes'; }

add_held() {
  apt-mark hold hello
  rm /etc/cron.daily/logrotate
  systemctl disable --now logrotate.timer apt-daily.timer
  chmod -x /etc/cron.daily/dpkg
  setcap cap_net_bind_service+ep /usr/bin/hello
  dpkg-divert --local --rename --add /usr/bin/tload
  install -o ann /dev/null /var/log/own.log
  mkdir /.own
  sleep 1
  echo "# $MARK" | tee -a /lib/systemd/system/logrotate.service /usr/bin/tload /usr/src/own /.own/file
}
check_held() {
  answers "$HOST" 'cat {/,/var/lib/runbook-backup/*/*/saved/}usr/lib/systemd/system/logrotate.service'
  on "$HOST" 'apt-mark showhold | grep hello; hello; [ ! -e /etc/cron.daily/logrotate ]; ! systemctl is-enabled logrotate.timer apt-daily.timer'
  on "$HOST" '[ ! -x /etc/cron.daily/dpkg ]; getcap /usr/bin/hello | grep bind; runuser -u ann -- test -w /var/log/own.log'
  for file in /usr/bin/tload /usr/src/own /.own/file; do answers "$HOST" "cat $file"; done
}

add_locked() {
  echo 'table inet home { chain input { type filter hook input priority 0; tcp dport 23 drop; }; }' > /etc/nftables.conf
  systemctl enable --now nftables
  echo 'MaxAuthTries 4' >> /etc/ssh/sshd_config
  echo 'nobody ALL=NOPASSWD: /bin/true' | install -m 440 /dev/stdin /etc/sudoers.d/own
}
check_locked() { on "$HOST" 'nft list table inet home; sshd -T | grep "maxauthtries 4"; runuser -u nobody -- sudo -n /bin/true'; }
