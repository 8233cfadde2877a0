# Four members on one machine, for evaluation only: they share a volume, so every node can read the others' keys.
#
#   make packages && docker compose -f packages/container/compose.yml up
name: p2pledger

x-node: &node
  image: p2pledger
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  volumes: ["homes:/var/lib/p2pledger"]
  restart: on-failure
  stop_grace_period: 1m
  depends_on:
    founding: {condition: service_completed_successfully}

x-addresses: &addresses
  P2PLEDGER_P2P__LISTEN: "0.0.0.0:7420"
  P2PLEDGER_CLIENT__LISTEN: "0.0.0.0:7421"
  P2PLEDGER_OPS__LISTEN: "127.0.0.1:7422"

services:
  founding:
    image: p2pledger
    build: {context: ../.., dockerfile: packages/container/Containerfile}
    volumes: ["homes:/var/lib/p2pledger"]
    entrypoint: ["sh", "-c", "test -e /var/lib/p2pledger/net || exec p2pledger genesis create-local /var/lib/p2pledger/net"]
    command: []
    healthcheck: {disable: true}

  city-hospital:
    <<: *node
    environment:
      <<: *addresses
      P2PLEDGER_HOME: /var/lib/p2pledger/net/city-hospital
      P2PLEDGER_P2P__PEERS: "Lakeside Hospital=lakeside-hospital:7420,Mutual Health Insurance=mutual-health-insurance:7420,Health Data Agency=health-data-agency:7420"

  lakeside-hospital:
    <<: *node
    environment:
      <<: *addresses
      P2PLEDGER_HOME: /var/lib/p2pledger/net/lakeside-hospital
      P2PLEDGER_P2P__PEERS: "City Hospital=city-hospital:7420,Mutual Health Insurance=mutual-health-insurance:7420,Health Data Agency=health-data-agency:7420"

  mutual-health-insurance:
    <<: *node
    environment:
      <<: *addresses
      P2PLEDGER_HOME: /var/lib/p2pledger/net/mutual-health-insurance
      P2PLEDGER_P2P__PEERS: "City Hospital=city-hospital:7420,Lakeside Hospital=lakeside-hospital:7420,Health Data Agency=health-data-agency:7420"

  health-data-agency:
    <<: *node
    environment:
      <<: *addresses
      P2PLEDGER_HOME: /var/lib/p2pledger/net/health-data-agency
      P2PLEDGER_P2P__PEERS: "City Hospital=city-hospital:7420,Lakeside Hospital=lakeside-hospital:7420,Mutual Health Insurance=mutual-health-insurance:7420"

volumes:
  homes: {}
