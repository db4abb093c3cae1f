package consulconf

func dnsKeys() []key {
	return []key{
		{name: "domain", class: supported, what: "the DNS domain to serve; default consul", bind: func(s *settings) any { return &s.domain }},
		{name: "alt_domain", class: supported, what: "an additional DNS domain to serve", bind: func(s *settings) any { return &s.altDomain }},
		{name: "recursors", class: supported, what: "upstream DNS servers for other domains", bind: func(s *settings) any { return &s.recursors }},
		{name: "recursor", class: renamed, what: "use recursors", bind: func(s *settings) any { return &s.recursors }},
		{name: "dns_config.only_passing", class: supported, what: "exclude instances that have a check in the warning state", bind: func(s *settings) any { return &s.onlyPassing }},
		{name: "dns_config.node_ttl", class: supported, what: "the TTL for node lookups; default 0s", bind: func(s *settings) any { return &s.nodeTTL }},
		{name: "dns_config.service_ttl", class: supported, what: "the TTL for service lookups, by service name; * matches all other services", bind: func(s *settings) any { return &s.serviceTTL }},
		{name: "dns_config.udp_answer_limit", class: supported, what: "the maximum number of records in a UDP response to a client without EDNS; default 3", bind: func(s *settings) any { return &s.udpAnswers }},
		{name: "dns_config.allow_stale", class: ignored, what: "an agent always answers DNS queries from its local replica or from the server that it is connected to"},
		{name: "dns_config.max_stale", class: supported, what: "the maximum staleness of a response; if set to 0s, every query is sent to the leader; default: ten years", bind: func(s *settings) any { return &s.maxStale }},
		{name: "dns_config.use_cache", class: ignored, only: []any{false}, what: "DNS responses are never cached by the agent"},
		{name: "dns_config.cache_max_age", class: silent, what: "DNS responses are not cached"},
		{name: "dns_config.a_record_limit", class: supported, what: "the maximum number of address records in a service lookup response; by default, limited only by the message size", bind: func(s *settings) any { return &s.addressLimit }},
		{name: "dns_config.disable_compression", class: ignored, only: []any{false}, what: "DNS responses are always compressed"},
		{name: "dns_config.recursor_strategy", class: ignored, what: "recursors are always queried in the order listed"},
		{name: "dns_config.recursor_timeout", class: supported, what: "the timeout for a query to a recursor; default 2s", bind: func(s *settings) any { return &s.recursorTime }},
		{name: "dns_config.soa.refresh", class: supported, what: "the SOA refresh interval in seconds; default 3600", bind: func(s *settings) any { return &s.soa.Refresh }},
		{name: "dns_config.soa.retry", class: supported, what: "the SOA retry interval in seconds; default 600", bind: func(s *settings) any { return &s.soa.Retry }},
		{name: "dns_config.soa.expire", class: supported, what: "the SOA expire time in seconds; default 86400", bind: func(s *settings) any { return &s.soa.Expire }},
		{name: "dns_config.soa.min_ttl", class: supported, what: "how long resolvers cache negative responses, in seconds; default 0", bind: func(s *settings) any { return &s.soa.MinTTL }},
		{name: "dns_config.enable_additional_node_meta_txt", class: supported, what: "also include node metadata TXT records in responses to other query types; default true", bind: func(s *settings) any { return &s.nodeTexts }},
		{name: "dns_config.prefer_namespace", class: refused, only: []any{false}, what: "namespaces are not supported in this build"},
		{name: "dns_config.enable_truncate", class: supported, what: "set the TC flag on every truncated response; by default, the flag is set only when SRV records are truncated", bind: func(s *settings) any { return &s.truncate }},
	}
}

func checkKeys() []key {
	return []key{
		{name: "service", class: supported, what: "a service definition; can be changed by a reload", bind: func(s *settings) any { return &s.services }},
		{name: "services", class: supported, what: "a list of service definitions", bind: func(s *settings) any { return &s.services }},
		{name: "check", class: supported, what: "a check definition", bind: func(s *settings) any { return &s.checks }},
		{name: "checks", class: supported, what: "a list of check definitions", bind: func(s *settings) any { return &s.checks }},
		{name: "enable_script_checks", class: supported, what: "allow script checks; any client that can register a check can then run arbitrary programs on this host. Enabling script checks is reported as an insecure setting", bind: func(s *settings) any { return &s.scripts }},
		{name: "enable_local_script_checks", class: supported, what: "allow script checks only in this agent's configuration files", bind: func(s *settings) any { return &s.localScripts }},
		{name: "disable_remote_exec", class: ignored, only: []any{true}, what: "remote execution is not supported and is not planned"},
		{name: "check_update_interval", class: supported, what: "the interval at which check output is synced while the check status is unchanged; default 5m. If the interval is 0s, output is synced immediately. The output of the first failed check is always synced immediately", bind: func(s *settings) any { return &s.updateInterval }},
		{name: "check_output_max_size", class: ignored, what: "check output is limited to 4096 bytes; a check can lower the limit with output_max_size"},
		{name: "discard_check_output", class: ignored, only: []any{false}, what: "check output is always stored; while the check status is unchanged, the output is synced once per check_update_interval"},
		{name: "watches", class: ignored, what: "the agent does not run watch handlers; run `holdfast consul watch` for each watch instead"},
	}
}
