package consulconf

func raftKeys() []key {
	return []key{
		{name: "performance.raft_multiplier", class: obeyed, what: "1 to 10: the election timeout in seconds, the heartbeat in tenths of a second; default (also 0): 1", bind: func(s *settings) any { return &s.raftMultiplier }},
		{name: "performance.leave_drain_time", class: idle, what: "running requests are finished before an agent ends, within a second"},
		{name: "performance.rpc_hold_timeout", class: idle, what: "a request waits for a leader as long as its client does"},
		{name: "raft_protocol", class: silent, what: "members speak Holdfast's own protocol"},
		{name: "raft_snapshot_interval", class: silent, what: "the log is cut by its size"},
		{name: "raft_snapshot_threshold", class: silent, what: "the log is cut by its size"},
		{name: "raft_trailing_logs", class: silent, what: "the log is cut by its size"},
		{name: "raft_boltdb.*", class: silent, what: "the log is Holdfast's own, sealed"},
		{name: "server_rejoin_age_max", class: idle, what: "a server that was away for long catches up"},
		{name: "discovery_max_stale", class: idle, what: "answers are current unless a query allows older ones"},
		{name: "raft_logstore.*", class: silent, what: "the log is Holdfast's own, sealed"},
		{name: "reconnect_timeout", class: idle, what: "a failed agent is forgotten after 72h"},
		{name: "reconnect_timeout_wan", class: silent, what: "there is no second gossip pool"},
		{name: "gossip_lan.*", class: idle, what: "gossip has Consul's default timing"},
		{name: "gossip_wan.*", class: silent, what: "there is no second gossip pool"},
		{name: "non_voting_server", class: idle, only: []any{false}, what: "a server becomes a voter once it has caught up"},
		{name: "read_replica", class: idle, only: []any{false}, what: "a server becomes a voter once it has caught up"},
		{name: "session_ttl_min", class: idle, only: []any{"", "10s"}, what: "the shortest TTL of a session is 10s; a request for a shorter one is refused"},
	}
}

func otherKeys() []key {
	const (
		mesh   = "the service mesh is not in this build"
		clouds = "machines are not looked up at cloud providers in this build; name their addresses in retry_join"
		gone   = "the service that it is for has ended"
	)
	return []key{
		{name: "connect.enabled", class: obeyed, what: "/v1/agent/connect/ca/roots answers (default): with the certificates of ca_file or, on a server without ca_file, with a root that it has created for this purpose. Nothing else of the service mesh is in this build", bind: func(s *settings) any { return &s.connect }},
		{name: "connect.ca_config.cluster_id", class: obeyed, what: "the trust domain that is shown there; default: made from the cluster", bind: func(s *settings) any { return &s.connectID }},
		{name: "connect.*", class: idle, what: mesh},
		{name: "xds.*", class: idle, what: mesh},
		{name: "enable_xds_load_balancing", class: idle, what: mesh},
		{name: "performance.enable_xds_load_balancing", class: idle, what: mesh},
		{name: "performance.grpc_keepalive_interval", class: idle, what: mesh},
		{name: "performance.grpc_keepalive_timeout", class: idle, what: mesh},
		{name: "peering.enabled", class: idle, what: "cluster peering is not in this build"},
		{name: "config_entries.*", class: idle, what: mesh},
		{name: "segments", class: refused, only: []any{nil}, what: "network segments are not in this build"},
		{name: "segment", class: refused, only: []any{""}, what: "network segments are not in this build"},
		{name: "ui", class: idle, only: []any{false}, what: "there is no web interface"},
		{name: "ui_config.enabled", class: idle, only: []any{false}, what: "there is no web interface"},
		{name: "ui_content_path", class: idle, what: "there is no web interface"},
		{name: "snapshot_agent.*", class: idle, what: "it configures another program; `holdfast backup schedule` takes regular backups"},
		{name: "ui_dir", class: idle, what: "there is no web interface"},
		{name: "ui_config.*", class: idle, what: "there is no web interface"},
		{name: "enable_central_service_config", class: idle, what: mesh},
		{name: "license_path", class: idle, what: "no license is needed"},
		{name: "default_query_time", class: idle, what: "blocking queries wait 5m unless they say otherwise"},
		{name: "max_query_time", class: idle, what: "blocking queries wait 10m at most"},
		{name: "cache.*", class: idle, what: "agents keep no cache"},
		{name: "rpc.*", class: idle, what: "it is for parts of Consul that Holdfast does not have"},
		{name: "retry_join_ec2.*", class: refused, what: clouds},
		{name: "retry_join_gce.*", class: refused, what: clouds},
		{name: "retry_join_azure.*", class: refused, what: clouds},
		{name: "atlas_infrastructure", class: idle, what: gone},
		{name: "atlas_token", class: idle, what: gone},
		{name: "atlas_join", class: idle, what: gone},
		{name: "statsd_addr", class: idle, what: "the metrics of this build are those of `holdfast server`"},
		{name: "statsite_addr", class: idle, what: "the metrics of this build are those of `holdfast server`"},
		{name: "statsite_prefix", class: idle, what: "the metrics of this build are those of `holdfast server`"},
		{name: "dogstatsd_addr", class: idle, what: "the metrics of this build are those of `holdfast server`"},
		{name: "http_api_response_headers", class: renamed, what: "use http_config.response_headers", bind: func(s *settings) any { return &s.headers }},
		{name: "cloud.*", class: refused, what: "there is no link to HashiCorp's cloud"},
	}
}
