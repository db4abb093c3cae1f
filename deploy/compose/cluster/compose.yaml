# Runs three Holdfast members on one Docker host. See docs/cluster/compose.md.
#
#   docker compose run --rm init    # once; prints the backup recovery code
#   docker compose up -d --wait
#   docker compose exec member1 holdfast status
name: holdfast-cluster

x-container: &container
  image: holdfast:${HOLDFAST_VERSION:-1.0.0-rc.3}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-member: &member
  <<: *container
  command: server --config /config/holdfast.yaml
  environment: [AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION] # for backups to S3
  stop_grace_period: 30s
  restart: unless-stopped
  healthcheck:
    test: [CMD, holdfast, probe, "http://127.0.0.1:2382/readyz"]
    interval: 5s
    start_period: 2m

services:
  # Writes the configuration and the join secret. It is not part of `up`, and has no log, because
  # its output contains the recovery code.
  init:
    <<: *container
    profiles: [init]
    entrypoint: [holdfast, init, "--hosts=member1,member2,member3", --out=.]
    volumes: ["config:/var/lib/holdfast"]
    network_mode: none
    logging: {driver: none}

  # A keys volume holds a key encryption key (KEK). Do not back it up together with its data volume.
  member1:
    <<: *member
    hostname: member1
    volumes: ["config:/config:ro", "data1:/var/lib/holdfast", "keys1:/var/lib/holdfast/.config"]
  member2:
    <<: *member
    hostname: member2
    volumes: ["config:/config:ro", "data2:/var/lib/holdfast", "keys2:/var/lib/holdfast/.config"]
  member3:
    <<: *member
    hostname: member3
    volumes: ["config:/config:ro", "data3:/var/lib/holdfast", "keys3:/var/lib/holdfast/.config"]

volumes:
  config:
  data1:
  data2:
  data3:
  keys1:
  keys2:
  keys3:
