package consulconf

func tlsKeys() []key {
	keys := []key{
		{name: "ca_file", class: renamed, what: "use tls.defaults.ca_file", bind: func(s *settings) any { return &s.flat.caFile }},
		{name: "cert_file", class: renamed, what: "use tls.defaults.cert_file", bind: func(s *settings) any { return &s.flat.certFile }},
		{name: "key_file", class: renamed, what: "use tls.defaults.key_file", bind: func(s *settings) any { return &s.flat.keyFile }},
		{name: "verify_incoming", class: renamed, what: "use tls.defaults.verify_incoming", bind: func(s *settings) any { return &s.flat.verifyIncoming }},
		{name: "verify_incoming_rpc", class: renamed, what: "use tls.internal_rpc.verify_incoming", bind: func(s *settings) any { return &s.flatVerifyRPC }},
		{name: "verify_incoming_https", class: renamed, what: "use tls.https.verify_incoming", bind: func(s *settings) any { return &s.flatVerifyHTTPS }},
		{name: "verify_outgoing", class: renamed, what: "use tls.defaults.verify_outgoing", bind: func(s *settings) any { return &s.flat.verifyOutgoing }},
		{name: "verify_server_hostname", class: renamed, what: "use tls.internal_rpc.verify_server_hostname", bind: func(s *settings) any { return &s.flat.verifyName }},
		{name: "tls_min_version", class: renamed, what: "use tls.defaults.tls_min_version", bind: func(s *settings) any { return &s.flat.minVersion }},
		{name: "tls_cipher_suites", class: renamed, what: "use tls.defaults.tls_cipher_suites", bind: func(s *settings) any { return &s.flat.suites }},
		{name: "tls_prefer_server_cipher_suites", class: silent, what: "Go's TLS library determines the cipher suite order"},
		{name: "ca_path", class: renamed, what: "use tls.defaults.ca_path", bind: func(s *settings) any { return &s.flat.caPath }},
		{name: "server_name", class: ignored, what: "the names in the certificate cannot be overridden"},
		{name: "enable_agent_tls_for_checks", class: supported, what: "use the tls.https certificate for HTTP checks", bind: func(s *settings) any { return &s.checksWithTLS }},
		{name: "auto_encrypt.allow_tls", class: supported, what: "on a server with certificate files: issue certificates to client agents that have a token with node:write or, without ACLs, the gossip key", bind: func(s *settings) any { return &s.autoEncrypt.allowTLS }},
		{name: "auto_encrypt.tls", class: supported, what: "obtain and renew this agent's certificate from the servers, which ca_file verifies; the certificate also serves HTTPS", bind: func(s *settings) any { return &s.autoEncrypt.tls }},
		{name: "auto_encrypt.dns_san", class: supported, what: "additional DNS names for the certificate of a client agent; the first label must be neither server nor *", bind: func(s *settings) any { return &s.autoEncrypt.dns }},
		{name: "auto_encrypt.ip_san", class: supported, what: "additional IP addresses for the certificate of a client agent", bind: func(s *settings) any { return &s.autoEncrypt.ip }},
		{name: "auto_config.enabled", class: refused, only: []any{false}, what: "auto_config is not supported in this build; auto_encrypt provides agent certificates"},
		{name: "auto_config.authorization.enabled", class: refused, only: []any{false}, what: "auto_config is not supported in this build; auto_encrypt provides agent certificates"},
		{name: "auto_config.*", class: ignored, what: "auto_config is not supported in this build; auto_encrypt provides agent certificates"},
	}
	for _, b := range []struct {
		name string
		at   func(s *settings) *tlsBlock
		rpc  bool
	}{
		{"defaults", func(s *settings) *tlsBlock { return &s.defaults }, true},
		{"internal_rpc", func(s *settings) *tlsBlock { return &s.rpc }, true},
		{"https", func(s *settings) *tlsBlock { return &s.https }, false},
	} {
		at, p := b.at, "tls."+b.name+"."
		keys = append(keys,
			key{name: p + "ca_file", class: supported, what: "the PEM file with the CA certificates used to verify peers", bind: func(s *settings) any { return &at(s).caFile }},
			key{name: p + "cert_file", class: supported, what: "the PEM file with this agent's certificate", bind: func(s *settings) any { return &at(s).certFile }},
			key{name: p + "key_file", class: supported, what: "the PEM file with this agent's private key", bind: func(s *settings) any { return &at(s).keyFile }},
			key{name: p + "verify_incoming", class: supported, what: "require clients to present a certificate signed by a CA in ca_file", bind: func(s *settings) any { return &at(s).verifyIncoming }},
			key{name: p + "tls_min_version", class: supported, what: "the minimum TLS version: TLSv1_2 (default) or TLSv1_3; older versions are treated as TLSv1_2, with a warning", bind: func(s *settings) any { return &at(s).minVersion }},
			key{name: p + "tls_cipher_suites", class: supported, what: "comma-separated TLS 1.2 cipher suites, using Go's names; insecure suites are ignored with a warning", bind: func(s *settings) any { return &at(s).suites }},
			key{name: p + "tls_ecdh_curves", class: supported, what: "the permitted key exchanges, comma-separated: X25519MLKEM768, X25519, P-256, P-384 or P-521; RPC with an issued certificate ignores them, with a warning", bind: func(s *settings) any { return &at(s).curves }},
			key{name: p + "use_auto_cert", class: refused, only: []any{false}, what: "as in Consul, this key is valid only in tls.grpc"},
			key{name: p + "ca_path", class: supported, what: "a directory of PEM files, used if ca_file is not set; hidden files and subdirectories are skipped", bind: func(s *settings) any { return &at(s).caPath }},
			key{name: p + "verify_outgoing", class: supported, what: "require servers to present a certificate signed by a CA in ca_file. If ca_file is set, server certificates are verified even when this key is false, because Holdfast never falls back to plaintext", bind: func(s *settings) any { return &at(s).verifyOutgoing }},
		)
		if b.rpc {
			keys = append(keys, key{name: p + "verify_server_hostname", class: supported, what: "verify that server certificates are valid for server.DATACENTER.DOMAIN; applies to connections from both clients and servers", bind: func(s *settings) any { return &at(s).verifyName }})
		}
	}
	return append(keys,
		key{name: "tls.https.verify_server_hostname", class: refused, only: []any{false}, what: "as in Consul, this key is valid only in tls.defaults and tls.internal_rpc"},
		key{name: "tls.grpc.*", class: ignored, what: "there is no gRPC port, because the service mesh is not supported in this build"})
}

func httpKeys() []key {
	return []key{
		{name: "http_config.block_endpoints", class: supported, what: "HTTP API path prefixes to block; matching requests return 403", bind: func(s *settings) any { return &s.blocked }},
		{name: "http_config.allow_write_http_from", class: supported, what: "the networks (CIDR) from which the HTTP API accepts writes; default: all", bind: func(s *settings) any { return &s.writesFrom }},
		{name: "http_config.response_headers", class: supported, what: "headers to add to every HTTP API response", bind: func(s *settings) any { return &s.headers }},
		{name: "http_config.*", class: ignored, what: "these keys configure Consul features that Holdfast does not support"},
		{name: "limits.*", class: ignored, what: "Holdfast uses fixed limits that are not configurable"},
		{name: "disable_http_unprintable_char_filter", class: ignored, only: []any{false}, what: "KV keys are always validated according to Consul's default rules"},
		{name: "disable_kv_key_validation", class: ignored, only: []any{false}, what: "/v1/kv/ always refuses to write a key with an empty or dot element; use /v1/txn for such keys"},
	}
}
