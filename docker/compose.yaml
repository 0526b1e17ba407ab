# A three-node cluster on one host, for evaluation and testing. It survives the loss of a container, but not
# of the host. For high availability, run one node per host with the same settings.
#
#   mkdir -m 700 secrets
#   for name in peer-secret admin-token; do openssl rand -hex 32 >secrets/$name; chmod 444 secrets/$name; done
#   docker compose up -d --build
#   redis-cli -p 7001 set greeting hello
#   redis-cli -p 7003 get greeting
#   docker compose exec node1 quorate cluster status --token-file /run/secrets/admin-token
#
# Variables, from the shell or from a .env file in this directory: QUORATE_IMAGE, QUORATE_SECRETS (a
# directory), QUORATE_PUBLISH (the host address on which the client ports are published).

x-node: &node
  image: ${QUORATE_IMAGE:-quorate:latest}
  build:
    context: ..
    dockerfile: docker/Dockerfile
  # Restart after a crash, but not after `docker stop`.
  restart: unless-stopped
  # Longer than drain-max, so that a graceful shutdown can finish.
  stop_grace_period: 30s
  # The node writes only to its volume and needs no privileges.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  secrets: [peer-secret, admin-token]
  logging:
    driver: json-file
    options:
      max-size: 16m
      max-file: "4"
  # The image's health check, with a shorter interval than in production.
  healthcheck:
    test: [CMD, quorate, health]
    interval: 2s
    timeout: 5s
    retries: 3
    start_period: 60s

x-environment: &environment
  # The initial members, the same on every node. Use host names, because a recreated container gets a new IP
  # address.
  QUORATE_PEERS: 1=node1:16379,2=node2:16379,3=node3:16379
  QUORATE_SECRET_FILE: /run/secrets/peer-secret
  QUORATE_ADMIN_BIND: 0.0.0.0:8379
  QUORATE_ADMIN_TOKEN_FILE: /run/secrets/admin-token
  # Clients connect through a published port, so the node sees them as remote, and protected mode would reject
  # them while no password is set. The ports below are published on loopback only. Before publishing them more
  # widely, run `redis-cli -p 7001 CONFIG SET requirepass …` and remove this line.
  QUORATE_PROTECTED_MODE: "no"

services:
  node1:
    <<: *node
    hostname: node1
    environment:
      <<: *environment
      QUORATE_NODE: 1
    volumes: ["node1:/var/lib/quorate"]
    ports: ["${QUORATE_PUBLISH:-127.0.0.1}:7001:6379"]

  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      QUORATE_NODE: 2
    volumes: ["node2:/var/lib/quorate"]
    ports: ["${QUORATE_PUBLISH:-127.0.0.1}:7002:6379"]

  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      QUORATE_NODE: 3
    volumes: ["node3:/var/lib/quorate"]
    ports: ["${QUORATE_PUBLISH:-127.0.0.1}:7003:6379"]

# One data volume per node. Replace only one at a time. `docker compose down` keeps them; `down -v` deletes them.
volumes:
  node1:
  node2:
  node3:

# One file per secret: one line of at least 16 characters, readable by user 6379 in the container.
secrets:
  peer-secret:
    file: ${QUORATE_SECRETS:-./secrets}/peer-secret
  admin-token:
    file: ${QUORATE_SECRETS:-./secrets}/admin-token
