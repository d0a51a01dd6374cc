name: photos
services:
  built:
    build:
      context: /srv/photos/conf
      dockerfile: Dockerfile
      args:
        TOKEN: geheim
    networks:
      default: null
  db:
    command:
      - sh
      - -c
      - |-
        echo

          geheim
    environment:
      EMPTY: ""
      PASSWORD: geheim
    image: pg:15
    networks:
      default: null
    secrets:
      - source: dbpw
        target: /run/secrets/dbpw
    volumes:
      - type: volume
        source: dbdata
        target: /var/lib/postgresql/data
        volume: {}
      - type: bind
        source: /srv/photos/conf
        target: /conf
        read_only: true
        bind: {}
      - type: volume
        target: /anon
        volume: {}
  job:
    image: app:1
    labels:
      auth: geheim
    networks:
      default: null
  never:
    deploy:
      replicas: 0
    image: app:1
    networks:
      default: null
  web:
    configs:
      - source: web
    depends_on:
      db:
        condition: service_started
        required: true
    image: app:1
    networks:
      default: null
    volumes:
      - type: bind
        source: /srv/photos/data
        target: /data
      - type: volume
        source: media
        target: /media
        volume: {}
      - type: volume
        source: shared
        target: /shared
        volume: {}
      - type: bind
        source: /srv/out.conf
        target: /etc/out.conf
        bind: {}
networks:
  default:
    name: photos_default
volumes:
  dbdata:
    name: photos_dbdata
  media:
    name: photos_media
    driver_opts:
      device: //nas/media
      o: password=geheim
      type: cifs
  shared:
    name: shared-data
    external: true
secrets:
  dbpw:
    name: photos_dbpw
    file: /srv/photos/db_password.txt
configs:
  web:
    name: photos_web
    file: /srv/photos/app.env
