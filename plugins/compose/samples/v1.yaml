configs:
  web:
    file: /srv/photos/app.env
secrets:
  dbpw:
    file: /srv/photos/db_password.txt
services:
  built:
    build:
      args:
        TOKEN: geheim
      context: /srv/photos/conf
  db:
    command: "sh -c 'echo\n\n  geheim'"
    environment:
      EMPTY: ''
      PASSWORD: geheim
    image: pg:15
    secrets:
    - source: dbpw
    volumes:
    - dbdata:/var/lib/postgresql/data:rw
    - /srv/photos/conf:/conf:ro
    - /anon
  job:
    image: app:1
    labels:
      auth: geheim
  never:
    deploy:
      replicas: 0
    image: app:1
  web:
    configs:
    - source: web
    depends_on:
      db:
        condition: service_started
    image: app:1
    volumes:
    - source: /srv/photos/data
      target: /data
      type: bind
    - media:/media:rw
    - shared:/shared:rw
    - /srv/out.conf:/etc/out.conf:rw
version: '3.9'
volumes:
  dbdata: {}
  media:
    driver_opts:
      device: //nas/media
      o: password=geheim
      type: cifs
  shared:
    external: true
    name: shared-data

