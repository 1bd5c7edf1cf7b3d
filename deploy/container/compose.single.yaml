# One node with an access key and a bucket, as S3 storage for an application:
#   (umask 077; set -C; echo "TRELLIS_SECRET_ACCESS_KEY=$(openssl rand -hex 20)" >deploy/container/.env)
#   docker compose -f deploy/container/compose.single.yaml up --wait
# Other services use the endpoint http://trellis:3900 with path-style requests. See docs/deploy/containers.md.
name: trellis-single

services:
  trellis:
    image: ${TRELLIS_IMAGE:-trellis}
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    environment:
      TRELLIS_ACCESS_KEY_ID: app
      TRELLIS_SECRET_ACCESS_KEY: ${TRELLIS_SECRET_ACCESS_KEY:?set it in .env, to at least 8 characters}
      TRELLIS_BUCKETS: uploads
    ports:
      - "127.0.0.1:3900:3900" # S3
      - "127.0.0.1:3904:3904" # console
    # Contains the cluster secret as well as the data.
    volumes: [data:/var/lib/trellis]
    # Succeeds once the buckets exist, and then as /health/serving does. The second command needs no configuration file.
    healthcheck:
      test: >-
        (trellis status --brief --json || trellis status --brief --json --data /var/lib/trellis/data) | grep -q '"serving": true'
      interval: 5s
      start_period: 60s
    restart: unless-stopped
    stop_grace_period: 60s

volumes:
  data:
