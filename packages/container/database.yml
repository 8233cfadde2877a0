# Adds a PostgreSQL server to member.yml, for the state of all services. docs/operate/containers.md explains how.
#
# Beside this file, it needs the database passwords in `custodian.password` and `gateway.password`.

x-custodian: &custodian
  P2PLEDGER_STORE__URL: postgresql://p2pledger_custodian@127.0.0.1/postgres
  P2PLEDGER_STORE__PASSWORD_FILE: /run/secrets/custodian-password

x-gateway: &gateway
  P2PLEDGER_GATEWAY_STORE_URL: postgresql://p2pledger_gateway@127.0.0.1/postgres
  P2PLEDGER_GATEWAY_STORE_PASSWORD_FILE: /run/secrets/gateway-password

x-upgraded: &upgraded
  store-upgrade: {condition: service_completed_successfully}

x-with-home: &with-home
  environment: *custodian
  secrets: [custodian-password]
  depends_on: *upgraded

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  network_mode: service:network

services:
  database:
    <<: *confined
    image: postgres:15
    user: postgres
    # Not the image's own entry point, which would trust every connection on loopback, and so the public portal.
    entrypoint:
      - sh
      - -ec
      - |
        [ -e "$$PGDATA/PG_VERSION" ] || initdb --auth-local=peer --auth-host=scram-sha-256 --encoding=UTF8 --data-checksums
        pg_ctl start --wait --timeout=3600 --options="-c listen_addresses= -c log_min_error_statement=panic"
        for name in custodian gateway; do
        psql --quiet --set=ON_ERROR_STOP=1 --set=role=p2pledger_$$name <<END
          \set password \`cat /run/secrets/$$name-password\`
          SELECT format('CREATE ROLE %I LOGIN', :'role') WHERE to_regrole(:'role') IS NULL \gexec
          ALTER ROLE :role PASSWORD :'password';
          CREATE SCHEMA IF NOT EXISTS AUTHORIZATION :role;
        END
        done
        pg_ctl stop --wait
        exec postgres -c listen_addresses=127.0.0.1
    secrets: [custodian-password, gateway-password]
    volumes: ["database:/var/lib/postgresql/data"]
    tmpfs: ["/var/run/postgresql:mode=1777"]
    restart: unless-stopped
    stop_grace_period: 90s
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1]
      interval: 5s
      start_period: 1h

  store-upgrade:
    <<: *confined
    image: p2pledger
    entrypoint: [sh, -ec, "p2pledger store upgrade; p2pledger store upgrade --gateway /var/lib/p2pledger-gateway"]
    environment: {<<: [*custodian, *gateway]}
    secrets: [custodian-password, gateway-password]
    volumes: ["home:/var/lib/p2pledger", "gateway:/var/lib/p2pledger-gateway"]
    tmpfs: [/tmp]
    healthcheck: {disable: true}
    depends_on:
      database: {condition: service_healthy}

  # The node never uses the database, but commands in its container do, such as 'member backup' and 'store move'.
  node: &with-both
    environment: {<<: [*custodian, *gateway]}
    secrets: [custodian-password, gateway-password]

  gateway:
    environment: *gateway
    secrets: [gateway-password]
    depends_on: *upgraded

  backup: *with-both
  vault: *with-home
  staff: *with-home
  notices: *with-home
  adt: *with-home

volumes:
  database: {}

secrets:
  custodian-password: {file: custodian.password}
  gateway-password: {file: gateway.password}
