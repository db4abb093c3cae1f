package consulconf

func raftKeys() []key {
	return []key{
		{name: "performance.raft_multiplier", class: supported, what: "a scaling factor for Raft timing, from 1 to 10; default 1 (0 selects the default). The election timeout (1s) and the heartbeat interval (100ms) are multiplied by this factor", bind: func(s *settings) any { return &s.raftMultiplier }},
		{name: "performance.leave_drain_time", class: ignored, what: "the agent drains in-flight requests for up to one second before it exits"},
		{name: "performance.rpc_hold_timeout", class: ignored, what: "the time for which a request waits for a leader is fixed"},
		{name: "raft_protocol", class: silent, what: "servers use Holdfast's own replication protocol"},
		{name: "raft_prevote_disabled", class: ignored, only: []any{false}, what: "elections always begin with a pre-vote"},
		{name: "raft_snapshot_interval", class: silent, what: "the Raft log is truncated based on its size"},
		{name: "raft_snapshot_threshold", class: silent, what: "the Raft log is truncated based on its size"},
		{name: "raft_trailing_logs", class: silent, what: "the Raft log is truncated based on its size"},
		{name: "raft_boltdb.*", class: silent, what: "Holdfast uses its own Raft log store, which is encrypted at rest"},
		{name: "server_rejoin_age_max", class: ignored, what: "a server can rejoin and catch up even after a long outage"},
		{name: "discovery_max_stale", class: ignored, what: "reads return current data unless the query allows stale reads"},
		{name: "raft_logstore.*", class: silent, what: "Holdfast uses its own Raft log store, which is encrypted at rest"},
		{name: "reconnect_timeout", class: ignored, what: "a failed agent is always removed from the member list after 72h"},
		{name: "reconnect_timeout_wan", class: silent, what: "there is no WAN gossip pool"},
		{name: "gossip_lan.*", class: ignored, what: "gossip always uses Consul's default timing"},
		{name: "gossip_wan.*", class: silent, what: "there is no WAN gossip pool"},
		{name: "non_voting_server", class: ignored, only: []any{false}, what: "a server becomes a voter after catching up with the leader"},
		{name: "read_replica", class: ignored, only: []any{false}, what: "a server becomes a voter after catching up with the leader"},
		{name: "session_ttl_min", class: ignored, only: []any{"", "10s"}, what: "the minimum TTL of a session is always 10s; shorter TTLs are rejected"},
	}
}

func otherKeys() []key {
	const (
		mesh   = "the service mesh is not supported in this build"
		clouds = "this form of cloud auto-join is obsolete; use provider=… in retry_join"
		gone   = "the Atlas service has been discontinued"
	)
	return []key{
		{name: "connect.enabled", class: supported, what: "enable /v1/agent/connect/ca/roots; default true. The endpoint returns the certificates in ca_file. If ca_file is not set, the server returns a generated root certificate. No other service mesh feature is supported in this build", bind: func(s *settings) any { return &s.connect }},
		{name: "connect.ca_config.cluster_id", class: supported, what: "the trust domain that /v1/agent/connect/ca/roots reports; default: derived from the cluster ID", bind: func(s *settings) any { return &s.connectID }},
		{name: "connect.*", class: ignored, what: mesh},
		{name: "default_intention_policy", class: ignored, only: []any{""}, what: mesh},
		{name: "token_dirs", class: ignored, only: []any{""}, what: "this key applies only to the Vault CA provider of the service mesh, which is not supported in this build"},
		{name: "feature_gates.bootstrap", class: ignored, what: "Consul's experimental features are not supported in this build"},
		{name: "federation_state_anti_entropy_sync_interval", class: ignored, what: "WAN federation is not supported in this build"},
		{name: "xds.*", class: ignored, what: mesh},
		{name: "enable_xds_load_balancing", class: ignored, what: mesh},
		{name: "performance.enable_xds_load_balancing", class: ignored, what: mesh},
		{name: "performance.grpc_keepalive_interval", class: ignored, what: mesh},
		{name: "performance.grpc_keepalive_timeout", class: ignored, what: mesh},
		{name: "peering.enabled", class: ignored, what: "cluster peering is not supported in this build"},
		{name: "peering.test_allow_peer_registrations", class: ignored, only: []any{false}, what: "cluster peering is not supported in this build"},
		{name: "config_entries.*", class: ignored, what: mesh},
		{name: "segments", class: refused, only: []any{nil}, what: "network segments are not supported in this build"},
		{name: "segment", class: refused, only: []any{""}, what: "network segments are not supported in this build"},
		{name: "ui", class: supported, what: "a previous name of ui_config.enabled, which takes precedence", bind: func(s *settings) any { return &s.ui.previousEnabled }},
		{name: "ui_config.enabled", class: supported, what: "serve the console's services, nodes, locks and KV pages on the HTTP and HTTPS ports; the default is false, or true with -dev", bind: func(s *settings) any { return &s.ui.enabled }},
		{name: "ui_config.content_path", class: supported, what: "the path of the console; default /ui/", bind: func(s *settings) any { return &s.ui.path }},
		{name: "ui_content_path", class: supported, what: "a previous name of ui_config.content_path, which takes precedence", bind: func(s *settings) any { return &s.ui.previousPath }},
		{name: "snapshot_agent.*", class: ignored, what: "this key configures Consul's separate snapshot agent; use `holdfast backup schedule` for scheduled backups"},
		{name: "ui_dir", class: ignored, what: "the console is built in; enable it with ui_config.enabled"},
		{name: "ui_config.*", class: ignored, what: "the console is built in, and has no metrics provider or dashboard links"},
		{name: "enable_central_service_config", class: ignored, what: mesh},
		{name: "license_path", class: ignored, what: "no license is needed"},
		{name: "default_query_time", class: ignored, what: "the default wait time for blocking queries is always 5m"},
		{name: "max_query_time", class: ignored, what: "the maximum wait time for blocking queries is always 10m"},
		{name: "cache.*", class: ignored, what: "agents do not cache responses"},
		{name: "rpc.*", class: ignored, what: "these keys configure Consul features that Holdfast does not support"},
		{name: "retry_join_ec2.*", class: refused, what: clouds},
		{name: "retry_join_gce.*", class: refused, what: clouds},
		{name: "retry_join_azure.*", class: refused, what: clouds},
		{name: "atlas_infrastructure", class: ignored, what: gone},
		{name: "atlas_token", class: ignored, what: gone},
		{name: "atlas_join", class: ignored, what: gone},
		{name: "statsd_addr", class: ignored, what: "the agent does not push metrics; scrape /v1/agent/metrics instead"},
		{name: "statsite_addr", class: ignored, what: "the agent does not push metrics; scrape /v1/agent/metrics instead"},
		{name: "statsite_prefix", class: ignored, what: "the agent does not push metrics; scrape /v1/agent/metrics instead"},
		{name: "dogstatsd_addr", class: ignored, what: "the agent does not push metrics; scrape /v1/agent/metrics instead"},
		{name: "http_api_response_headers", class: renamed, what: "use http_config.response_headers", bind: func(s *settings) any { return &s.headers }},
		{name: "cloud.*", class: refused, what: "linking to HashiCorp Cloud Platform is not supported"},
	}
}

// undocumentedKeys returns the keys that Consul accepts in a file, although they are meant for its
// own defaults and tests.
func undocumentedKeys() (keys []key) {
	for _, name := range []string{
		"ae_interval", "build_date", "check_deregister_interval_min", "check_reap_interval", "consul.*",
		"license_poll_base_time", "license_poll_max_time", "license_update_base_time", "license_update_max_time",
		"revision", "segment_limit", "segment_name_limit", "sync_coordinate_interval_min", "sync_coordinate_rate_target",
		"version_metadata", "version_prerelease",
	} {
		keys = append(keys, key{name: name, class: ignored, what: "this key is internal to Consul"})
	}
	return keys
}
