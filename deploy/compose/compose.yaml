# Runs a secure Holdfast member in a container. Start it with: docker compose up -d
# Load the image first: docker load -i holdfast-1.0.0-rc.3-linux-amd64.oci.tar
# Check the member with: docker compose exec holdfast holdfast status
services:
  holdfast:
    image: holdfast:${HOLDFAST_VERSION:-1.0.0-rc.3}
    # ADVERTISE_HOST is the name or address that other hosts use to reach this host.
    hostname: ${MEMBER_NAME:-member1}
    command: server --advertise-host ${ADVERTISE_HOST:-127.0.0.1}
    # On the second and third hosts, set HOLDFAST_JOIN to a join token. Create the token on the first host:
    # docker compose exec -T holdfast holdfast token create
    environment:
      - HOLDFAST_JOIN
    ports:
      - "2378:2378" # public port: joins, CRLs, /livez
      - "2379:2379" # client port
      - "2380:2380" # peer port
    volumes:
      - data:/var/lib/holdfast
      # Holds the key encryption key (KEK) and the admin certificate. Anyone with both volumes can read the data,
      # so store their backups separately.
      - keys:/var/lib/holdfast/.config
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    restart: unless-stopped
    healthcheck:
      # Without --endpoints, the check would fail whenever any member of the cluster is down.
      test: [CMD, holdfast, ctl, "--endpoints=https://127.0.0.1:2379", endpoint, health]
      interval: 10s
      start_period: 30s

volumes:
  data:
  keys:
