package consulconf

func dnsKeys() []key {
	return []key{
		{name: "domain", class: obeyed, what: "the domain that DNS answers for; default consul", bind: func(s *settings) any { return &s.domain }},
		{name: "alt_domain", class: obeyed, what: "a second domain", bind: func(s *settings) any { return &s.altDomain }},
		{name: "recursors", class: obeyed, what: "servers that answer for other domains", bind: func(s *settings) any { return &s.recursors }},
		{name: "recursor", class: renamed, what: "use recursors", bind: func(s *settings) any { return &s.recursors }},
		{name: "dns_config.only_passing", class: obeyed, what: "instances with warnings are left out", bind: func(s *settings) any { return &s.onlyPassing }},
		{name: "dns_config.node_ttl", class: obeyed, what: "the TTL of answers about nodes; default 0s", bind: func(s *settings) any { return &s.nodeTTL }},
		{name: "dns_config.service_ttl", class: obeyed, what: "the TTL of answers about services, by name; * for the others", bind: func(s *settings) any { return &s.serviceTTL }},
		{name: "dns_config.udp_answer_limit", class: obeyed, what: "answers over UDP to clients without EDNS; default 3", bind: func(s *settings) any { return &s.udpAnswers }},
		{name: "dns_config.allow_stale", class: idle, what: "every agent answers DNS from what it holds or from its server"},
		{name: "dns_config.max_stale", class: obeyed, what: "how old an answer may be; 0s: the leader is always asked; default: ten years", bind: func(s *settings) any { return &s.maxStale }},
		{name: "dns_config.use_cache", class: idle, only: []any{false}, what: "DNS answers are not cached: each is current"},
		{name: "dns_config.cache_max_age", class: silent, what: "DNS answers are not cached"},
		{name: "dns_config.a_record_limit", class: obeyed, what: "how many addresses of a service an answer has at most; default: those that fit", bind: func(s *settings) any { return &s.addressLimit }},
		{name: "dns_config.disable_compression", class: idle, only: []any{false}, what: "names in answers are always compressed"},
		{name: "dns_config.recursor_strategy", class: idle, what: "recursors are asked in their order"},
		{name: "dns_config.recursor_timeout", class: obeyed, what: "how long a recursor has to answer; default 2s", bind: func(s *settings) any { return &s.recursorTime }},
		{name: "dns_config.soa.refresh", class: obeyed, what: "a number of the SOA record, in seconds; default 3600", bind: func(s *settings) any { return &s.soa.Refresh }},
		{name: "dns_config.soa.retry", class: obeyed, what: "a number of the SOA record, in seconds; default 600", bind: func(s *settings) any { return &s.soa.Retry }},
		{name: "dns_config.soa.expire", class: obeyed, what: "a number of the SOA record, in seconds; default 86400", bind: func(s *settings) any { return &s.soa.Expire }},
		{name: "dns_config.soa.min_ttl", class: obeyed, what: "how many seconds resolvers cache negative answers; default 0", bind: func(s *settings) any { return &s.soa.MinTTL }},
		{name: "dns_config.enable_additional_node_meta_txt", class: obeyed, what: "answers to other queries have the metadata of nodes too (default)", bind: func(s *settings) any { return &s.nodeTexts }},
		{name: "dns_config.prefer_namespace", class: refused, only: []any{false}, what: "there are no namespaces in this build"},
		{name: "dns_config.enable_truncate", class: obeyed, what: "TC is set on all answers that had to be cut; default: on SRV records that do not fit", bind: func(s *settings) any { return &s.truncate }},
	}
}

func checkKeys() []key {
	return []key{
		{name: "service", class: obeyed, what: "one service of this agent; a reload reads it again", bind: func(s *settings) any { return &s.services }},
		{name: "services", class: obeyed, what: "services of this agent", bind: func(s *settings) any { return &s.services }},
		{name: "check", class: obeyed, what: "one check of this agent", bind: func(s *settings) any { return &s.checks }},
		{name: "checks", class: obeyed, what: "checks of this agent", bind: func(s *settings) any { return &s.checks }},
		{name: "enable_script_checks", class: obeyed, what: "whoever may register a check can make this agent run any program; printed as a weakness", bind: func(s *settings) any { return &s.scripts }},
		{name: "enable_local_script_checks", class: obeyed, what: "only checks in this agent's own files can run programs", bind: func(s *settings) any { return &s.localScripts }},
		{name: "disable_remote_exec", class: idle, only: []any{true}, what: "there is no remote execution, and there will be none"},
		{name: "check_update_interval", class: obeyed, what: "how long a changed output of a check may wait if its status stays the same; 0s: it does not wait; default 5m. The reason of a first failure never waits", bind: func(s *settings) any { return &s.updateInterval }},
		{name: "check_output_max_size", class: idle, what: "up to 4096 bytes of an output are kept; a check can say less with output_max_size"},
		{name: "discard_check_output", class: idle, only: []any{false}, what: "outputs are kept; an output that changes while the status stays the same is written once in check_update_interval"},
		{name: "watches", class: idle, what: "the agent runs no handlers; run `holdfast consul watch` for each entry"},
	}
}
