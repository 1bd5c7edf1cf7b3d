# A three-node test cluster on one machine: docker compose -f deploy/container/compose.yaml up
# The nodes serve S3 on ports 3900, 3910 and 3920, and the first one serves the console on port 3904.
# To print the first access key:
#   docker compose -f deploy/container/compose.yaml exec node-1 cat /var/lib/trellis/credentials.env
# All replicas share this machine's disk. See docs/deploy/containers.md for how to run nodes on separate machines.
name: trellis

x-node: &node
  image: ${TRELLIS_IMAGE:-trellis}
  volumes: [cluster:/var/lib/trellis]
  # Succeeds as /health/serving does.
  healthcheck:
    test: >-
      trellis status --brief --json | grep -q '"serving": true'
    interval: 5s
    start_period: 60s
  restart: unless-stopped
  stop_grace_period: 60s
  depends_on:
    files: { condition: service_completed_successfully }

services:
  files:
    image: ${TRELLIS_IMAGE:-trellis}
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    volumes: [cluster:/var/lib/trellis]
    entrypoint: [sh, -ec]
    # The credentials are for clients on the host, which cannot resolve the names of the services.
    command:
      - |
        test ! -e /var/lib/trellis/node-3.toml || exit 0
        trellis config generate --folder /var/lib/trellis --hosts node-1,node-2,node-3
        sed -i 's|//node-1:|//127.0.0.1:|' /var/lib/trellis/credentials.env
  node-1:
    <<: *node
    environment: { TRELLIS_CONFIG: /var/lib/trellis/node-1.toml, TRELLIS_ADMIN_LISTEN: "0.0.0.0:3904" }
    ports: ["3900:3900", "127.0.0.1:3904:3904"]
  node-2:
    <<: *node
    environment: { TRELLIS_CONFIG: /var/lib/trellis/node-2.toml }
    ports: ["3910:3900"]
  node-3:
    <<: *node
    environment: { TRELLIS_CONFIG: /var/lib/trellis/node-3.toml }
    ports: ["3920:3900"]

volumes:
  cluster:
