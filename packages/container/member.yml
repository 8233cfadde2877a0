# One member's node, vault service, FHIR gateway and portal. docs/operate/containers.md explains how to set it up.
#
# Beside this file, it needs the consortium's signed `genesis`, and the gateway's certificate and key in `tls.pem`.
# The home's config.toml describes the hospital. database.yml adds a PostgreSQL server.
name: p2pledger-member

x-service: &service
  image: p2pledger
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  network_mode: service:network
  restart: unless-stopped
  stop_grace_period: 90s

x-settings: &settings
  P2PLEDGER_P2P__LISTEN: "0.0.0.0:7420"
  P2PLEDGER_CLIENT__LISTEN: "0.0.0.0:7421"
  P2PLEDGER_VAULT__LISTEN: "0.0.0.0:7423"

# The other folders are here for 'member setup', 'doctor', 'member backup' and erasures.
x-folders: &folders
  - home:/var/lib/p2pledger
  - gateway:/var/lib/p2pledger-gateway
  - portal:/var/lib/p2pledger-portal
  - ${BACKUP:-backup}:/mnt/backup
  - ${BACKUP_KEYS:-backup-keys}:/mnt/other-site/keys

services:
  # The services reach each other on loopback. This container holds their network, so that each can restart alone.
  network:
    image: p2pledger
    entrypoint: [sleep, infinity]
    init: true
    read_only: true
    cap_drop: [ALL]
    restart: unless-stopped
    healthcheck: {disable: true}
    # The portal is published on loopback only, for an HTTPS proxy on this machine.
    # Add "127.0.0.1:7419:7419" for the staff consoles, and "2575:2575" for the ADT receiver.
    ports: ["7420:7420", "7421:7421", "7423:7423", "8443:8443", "127.0.0.1:7428:7428"]

  node:
    <<: *service
    environment: *settings
    volumes: *folders

  vault:
    <<: *service
    command: [vault, serve]
    init: true  # It reads the node's state, and LMDB locks out a second reader with the node's process id, which is 1.
    environment: &with-mail
      <<: *settings
      P2PLEDGER_SMTP_USER: ${SMTP_USER:-}
      P2PLEDGER_SMTP_PASSWORD: ${SMTP_PASSWORD:-}
    volumes: *folders
    healthcheck:
      test: [CMD, /opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:7424/livez', timeout=5)"]

  gateway:
    <<: *service
    command:
      - gateway
      - start
      - /var/lib/p2pledger-gateway
      - --set=listen=0.0.0.0:8443
      - --set=certificate=/run/secrets/tls
      - --set=exports.store=exports  # The default, which must be named if there is a database.
    volumes: ["gateway:/var/lib/p2pledger-gateway"]
    secrets: [tls]
    healthcheck:
      test: [CMD, /opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:7425/livez', timeout=5)"]

  portal:
    <<: *service
    command: [portal, serve, --folder=/var/lib/p2pledger-portal, "--listen=0.0.0.0:7428", --genesis=/run/secrets/genesis, --proxied]
    environment:
      P2PLEDGER_NODES: "${MEMBER:+127.0.0.1:7421=$MEMBER} ${OTHER_NODES:-}"  # only without [portal] in config.toml
    volumes: ["portal:/var/lib/p2pledger-portal:ro"]
    secrets: [genesis]
    healthcheck:
      test: [CMD, /opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:7428/ledger.json', timeout=5)"]

  backup:
    <<: *service
    entrypoint:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        while :; do
          sleep $$((86400 - ($$(date +%s) - 7200) % 86400)) & wait $$!  # until 02:00 UTC
          p2pledger vault audit
          p2pledger member backup --if-configured
        done
    environment: *settings
    volumes: *folders
    healthcheck: {disable: true}

  # Only for a member whose config.toml has no [hospital]. Each starts if COMPOSE_PROFILES in `.env` names it.
  staff:
    <<: *service
    profiles: [staff]
    command: portal staff serve --listen=0.0.0.0:7419 --proxied ${STAFF_OPTIONS:-}
    init: true  # as for the vault service
    environment: *settings
    volumes: ["home:/var/lib/p2pledger"]
    healthcheck:
      test: [CMD, /opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:7419/ledger.json', timeout=5)"]

  notices:
    <<: *service
    profiles: [notices]
    command: portal notices serve ${NOTICES_OPTIONS:-}
    environment: *with-mail
    volumes: ["home:/var/lib/p2pledger"]
    healthcheck:
      test: [CMD, /opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:7429/notices', timeout=5)"]

  adt:
    <<: *service
    profiles: [adt]
    command: [adt, serve]
    environment:
      <<: *settings
      P2PLEDGER_ADT__LISTEN: "0.0.0.0:2575"
    volumes: ["home:/var/lib/p2pledger"]
    healthcheck: {disable: true}

volumes:
  home: {}
  gateway: {}
  portal: {}
  backup: {}
  backup-keys: {}

secrets:
  tls: {file: tls.pem}
  genesis: {file: genesis}
