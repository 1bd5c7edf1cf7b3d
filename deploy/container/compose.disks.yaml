# One machine with four disks, one node on each, for the erasure code 2+2. See docs/operate/erasure-coding.md.
# Mount the disks at /mnt/disk-1 to /mnt/disk-4, and run in this directory:
#   export COMPOSE_FILE=compose.disks.yaml
#   sudo install -d -m 700 -o 390 -g 390 /mnt/disk-{1,2,3,4}/trellis
#   docker compose up --wait disk-1
#   docker compose exec disk-1 trellis invite --machines 3
#   (umask 077; echo TRELLIS_JOIN=LINE >>.env)        # LINE is the invitation
#   docker compose up --wait
#   docker compose exec disk-1 trellis wait
#   docker compose exec disk-1 trellis layout config --erasure-code 2+2
#   docker compose exec disk-1 trellis layout apply --wait
#   docker compose exec disk-1 cat /var/lib/trellis/credentials.env
# Only the containers resolve the endpoint in that file, http://disk-1:3900. On the host, use http://127.0.0.1:3900.
# Then create buckets, and run `trellis bucket redundancy NAME coded` for each. For 4+2, add two more services.
# Every node serves all buckets, so clients can use another port when the first disk fails.
name: trellis-disks

x-node: &node
  image: ${TRELLIS_IMAGE:-trellis}
  restart: unless-stopped
  stop_grace_period: 60s
  healthcheck:
    test: >-
      trellis status --brief --json | grep -q '"serving": true'
    interval: 5s
    start_period: 60s

# A node does not start unless its disk is mounted.
x-disk: &disk
  type: bind
  target: /var/lib/trellis
  bind: { create_host_path: false }

# The default is invalid, so that a node without an invitation fails instead of creating another cluster.
x-join: &join
  TRELLIS_JOIN: ${TRELLIS_JOIN:-missing}

services:
  disk-1:
    <<: *node
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    environment: { TRELLIS_ZONE: disk-1, TRELLIS_ADDRESS: disk-1, TRELLIS_ADMIN_LISTEN: "0.0.0.0:3904" }
    volumes: [{ <<: *disk, source: /mnt/disk-1/trellis }]
    ports: ["3900:3900", "127.0.0.1:3904:3904"]
  disk-2:
    <<: *node
    environment: { <<: *join, TRELLIS_ZONE: disk-2, TRELLIS_ADDRESS: disk-2 }
    volumes: [{ <<: *disk, source: /mnt/disk-2/trellis }]
    ports: ["3910:3900"]
  disk-3:
    <<: *node
    environment: { <<: *join, TRELLIS_ZONE: disk-3, TRELLIS_ADDRESS: disk-3 }
    volumes: [{ <<: *disk, source: /mnt/disk-3/trellis }]
    ports: ["3920:3900"]
  disk-4:
    <<: *node
    environment: { <<: *join, TRELLIS_ZONE: disk-4, TRELLIS_ADDRESS: disk-4 }
    volumes: [{ <<: *disk, source: /mnt/disk-4/trellis }]
    ports: ["3930:3900"]
