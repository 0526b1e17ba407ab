# A three-node cluster on one host, for evaluation and testing. It survives the loss of a container, but not
# of the host. For high availability, run one node per host with the same settings.
#
#   docker compose up -d
#   redis-cli -p 7001 set greeting hello
#   redis-cli -p 7003 get greeting
#   docker compose exec node1 quorate cluster status
#
# If the image `quorate` does not exist, the first command compiles it. package.Dockerfile builds it without
# compiling.
#
# Variables, from the shell or from a .env file in this directory:
#   QUORATE_IMAGE    the image
#   QUORATE_PUBLISH  the host address on which the client ports are published; default: 127.0.0.1.
#                    Beyond loopback, generate-secrets fails without the file password, and no node starts.
#   QUORATE_SECRETS  a directory with your own files password, peer-secret and admin-token; default: ./secrets

x-container: &container
  image: ${QUORATE_IMAGE:-quorate:latest}
  # A container writes only to its volume and needs no privileges.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  depends_on:
    generate-secrets:
      condition: service_completed_successfully
  # Clients connect through a published port, so the node sees them as remote, and protected mode rejects them
  # while the cluster has no password. It is off only on loopback, also if `--no-deps` skips generate-secrets.
  entrypoint:
    - /bin/sh
    - -ec
    - |
      [ ! -s /run/secrets/password ] || export QUORATE_DEFAULT_PASSWORD_FILE=/run/secrets/password
      case $$PUBLISHED_ON in 127.* | ::1 | '[::1]') export QUORATE_PROTECTED_MODE=no ;; esac
      exec quorate "$$@"
    - sh
  command: [serve]
  # Restart after a crash, but not after `docker stop`.
  restart: unless-stopped
  # Longer than drain-max, so that a graceful shutdown can finish.
  stop_grace_period: 30s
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
  # For `quorate cluster` in the container.
  QUORATE_TOKEN_FILE: /run/secrets/admin-token
  PUBLISHED_ON: &published-on ${QUORATE_PUBLISH:-127.0.0.1}

services:
  # Copies your own secrets, generates the nodes' missing ones, and exits. The kernel's UUIDs have 122 random bits each.
  generate-secrets:
    <<: *container
    # Only one service builds the image, because parallel builds of one tag can collide.
    build:
      context: ..
      dockerfile: docker/Dockerfile
    # Your directory may be private to another user.
    user: "0"
    cap_add: [DAC_OVERRIDE]
    environment:
      PUBLISHED_ON: *published-on
    entrypoint:
      - /bin/sh
      - -ec
      - |
        umask 222
        for name in password peer-secret admin-token; do
          if [ -s /own/$$name ]; then
            while IFS= read -r line || [ -n "$$line" ]; do printf '%s\n' "$$line"; done </own/$$name >$$name
          fi
        done
        for name in peer-secret admin-token; do
          [ ! -s $$name ] || continue
          read -r first </proc/sys/kernel/random/uuid
          read -r second </proc/sys/kernel/random/uuid
          echo "$$first-$$second" >$$name
        done
        case $$PUBLISHED_ON in 127.* | ::1 | '[::1]') exit 0 ;; esac
        if [ ! -s password ]; then
          echo "QUORATE_PUBLISH=$$PUBLISHED_ON is not a loopback address, so the cluster needs a password." \
            "Write one to secrets/password beside compose.yaml, or to the file password in QUORATE_SECRETS." >&2
          exit 1
        fi
    network_mode: none
    healthcheck:
      disable: true
    # A new volume takes its owner from this directory of the image.
    volumes: ["secrets:/var/lib/quorate", "${QUORATE_SECRETS:-./secrets}:/own:ro"]

  node1:
    <<: *node
    hostname: node1
    environment:
      <<: *environment
      QUORATE_NODE: 1
    volumes: ["node1:/var/lib/quorate", "secrets:/run/secrets:ro"]
    ports: ["${QUORATE_PUBLISH:-127.0.0.1}:7001:6379"]

  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      QUORATE_NODE: 2
    volumes: ["node2:/var/lib/quorate", "secrets:/run/secrets:ro"]
    ports: ["${QUORATE_PUBLISH:-127.0.0.1}:7002:6379"]

  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      QUORATE_NODE: 3
    volumes: ["node3:/var/lib/quorate", "secrets:/run/secrets:ro"]
    ports: ["${QUORATE_PUBLISH:-127.0.0.1}:7003:6379"]

# Replace only one node's volume at a time. `docker compose down` keeps the volumes; `down -v` deletes them.
volumes:
  node1:
  node2:
  node3:
  secrets:
