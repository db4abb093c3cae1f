package consulconf

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// flagSpec is one flag of the command line.
type flagSpec struct {
	name, what string                             // what: the help text; empty: that of its key
	key        string                             // the key that it sets
	on         bool                               // it needs no value
	set        func(r *reader, text string) error // nil: Parse handles the flag itself
}

// text, number and on return a flag that sets its key.
func text(name, key, what string) flagSpec {
	return flagSpec{name: name, key: key, what: what, set: func(r *reader, v string) error { return r.flag(name, key, v) }}
}

func number(name, key, what string) flagSpec {
	return flagSpec{name: name, key: key, what: what, set: func(r *reader, v string) error {
		if _, err := strconv.Atoi(v); err != nil {
			return fmt.Errorf("-%s: %q is not a number", name, v)
		}
		return r.flag(name, key, json.Number(v))
	}}
}

func on(name, key, what string) flagSpec {
	return flagSpec{name: name, key: key, what: what, on: true, set: func(r *reader, v string) error {
		b, err := strconv.ParseBool(v)
		if err != nil {
			return fmt.Errorf("-%s: %q is neither true nor false", name, v)
		}
		return r.flag(name, key, b)
	}}
}

// flags returns all flags.
func flags() []flagSpec { return slices.Concat(commonFlags(), keyFlags(), ownFlags()) }

func commonFlags() []flagSpec {
	return []flagSpec{
		{name: "config-file", what: "a file of Consul's keys, JSON or HCL; may be repeated, later ones win"},
		{name: "config-dir", what: "a directory of them (*.json, *.hcl), read in the order of their names"},
		{name: "config-format", what: "json or hcl: the format of all files, regardless of their names; default: by their names"},
		{name: "hcl", what: "keys in HCL, read after the files; may be repeated"},
		{name: "dev", on: true, what: "a server for experiments: on 127.0.0.1, alone, in a directory that is removed at the end", set: func(r *reader, v string) (err error) {
			r.settings.dev, err = strconv.ParseBool(v)
			return err
		}},
		text("node", "node_name", "the name of this agent's node"),
		text("node-id", "node_id", "the node's UUID"),
		text("datacenter", "datacenter", "the name of the data center"),
		text("data-dir", "data_dir", "the data directory"),
		text("bind", "bind_addr", "the IP address of gossip and RPC"),
		text("advertise", "advertise_addr", "the IP address that others use"),
		text("client", "client_addr", "the addresses of HTTP, HTTPS and DNS"),
		text("domain", "domain", "the domain that DNS answers for"),
		text("encrypt", "encrypt", "the gossip key in base64; once is enough (arguments can be seen by others: prefer a file)"),
		text("join", "start_join", "an agent to join"),
		text("retry-join", "retry_join", "an agent to join, tried until it answers"),
		text("pid-file", "pid_file", "written at start"),
		text("log-level", "log_level", "trace, debug, info, warn or err"),
		text("log-file", "log_file", "also log to this file"),
		text("recursor", "recursors", "a server that answers for other domains"),
		number("bootstrap-expect", "bootstrap_expect", "the number of servers that create a cluster together, once they see each other"),
		number("http-port", "ports.http", "the port of the HTTP API"),
		number("https-port", "ports.https", "the port of the HTTPS API"),
		number("dns-port", "ports.dns", "the port of DNS"),
		number("serf-lan-port", "ports.serf_lan", "the port of gossip"),
		number("server-port", "ports.server", "the port of RPC and replication"),
		text("retry-interval", "retry_interval", "the time between attempts to join"),
		on("server", "server", "this agent is a server: it holds a replica of the state"),
		on("bootstrap", "bootstrap", "an empty server creates a cluster of one"),
		on("syslog", "enable_syslog", "also log to this host's syslog"),
		on("log-json", "log_json", "one JSON object per line"),
		on("enable-script-checks", "enable_script_checks", "whoever may register a check can make this agent run any program"),
		on("enable-local-script-checks", "enable_local_script_checks", "only checks in this agent's own files can run programs"),
		on("disable-host-node-id", "disable_host_node_id", "accepted: the node's id is always random"),
	}
}

// keyFlags returns the flags whose help text is that of their key.
func keyFlags() []flagSpec {
	return []flagSpec{
		text("advertise-wan", "advertise_addr_wan", ""),
		text("allow-write-http-from", "http_config.allow_write_http_from", ""),
		text("alt-domain", "alt_domain", ""),
		on("auto-reload-config", "auto_reload_config", ""),
		number("check_output_max_size", "check_output_max_size", ""),
		text("default-query-time", "default_query_time", ""),
		on("disable-keyring-file", "disable_keyring_file", ""),
		number("grpc-port", "ports.grpc", ""),
		number("grpc-tls-port", "ports.grpc_tls", ""),
		text("join-wan", "start_join_wan", ""),
		text("log-rotate-bytes", "log_rotate_bytes", ""),
		text("log-rotate-duration", "log_rotate_duration", ""),
		number("log-rotate-max-files", "log_rotate_max_files", ""),
		text("max-query-time", "max_query_time", ""),
		on("non-voting-server", "non_voting_server", ""),
		text("partition", "partition", ""),
		text("primary-gateway", "primary_gateways", ""),
		number("protocol", "protocol", ""),
		number("raft-protocol", "raft_protocol", ""),
		on("read-replica", "read_replica", ""),
		on("rejoin", "rejoin_after_leave", ""),
		text("retry-interval-wan", "retry_interval_wan", ""),
		text("retry-join-wan", "retry_join_wan", ""),
		number("retry-max", "retry_max", ""),
		number("retry-max-wan", "retry_max_wan", ""),
		text("segment", "segment", ""),
		text("serf-lan-allowed-cidrs", "serf_lan_allowed_cidrs", ""),
		text("serf-lan-bind", "serf_lan", ""),
		text("serf-wan-allowed-cidrs", "serf_wan_allowed_cidrs", ""),
		text("serf-wan-bind", "serf_wan", ""),
		number("serf-wan-port", "ports.serf_wan", ""),
		on("ui", "ui", ""),
		text("ui-content-path", "ui_config.content_path", ""),
		text("ui-dir", "ui_dir", ""),
	}
}

// ownFlags returns flags with a special syntax, and Holdfast's own flags.
func ownFlags() []flagSpec {
	return []flagSpec{
		{name: "node-meta", key: "node_meta", what: "KEY:VALUE; may be repeated", set: func(r *reader, v string) error {
			k, val, ok := strings.Cut(v, ":")
			if !ok {
				return fmt.Errorf("-node-meta %q: expected KEY:VALUE", v)
			}
			return r.flag("node-meta", "node_meta", map[string]any{k: val})
		}},
		{name: "seal-kek", what: "Holdfast's own: the place of the key that opens the data directory (default: file:DATA_DIR.kek)", set: func(r *reader, v string) error {
			r.settings.sealKEK = v
			return nil
		}},
		{name: "skip-entry", what: "Holdfast's own: INDEX:HASH of a log entry at which servers crash: it is skipped; needed for one start of every server", set: func(r *reader, v string) error {
			r.settings.skipEntry = v
			return nil
		}},
		{name: "force-new-cluster", on: true, what: "Holdfast's own, for servers: continue with the data of this server alone, because most servers are lost for good; it counts once, and is refused while another server of the cluster answers", set: func(r *reader, v string) (err error) {
			r.settings.forceNewCluster, err = strconv.ParseBool(v)
			return err
		}},
		{name: "audit-to", what: "Holdfast's own, for servers: where the audit record is sent as it grows: syslog:, syslog+tls://HOST:PORT, file:///PATH, https://HOST/PATH; may be repeated", set: func(r *reader, v string) error {
			r.settings.auditTo = append(r.settings.auditTo, v)
			return nil
		}},
		{name: "close-expired-connections", on: true, what: "Holdfast's own: close a client's connections when its certificate expires", set: func(r *reader, v string) (err error) {
			r.settings.closeExpired, err = strconv.ParseBool(v)
			return err
		}},
		{name: "insecure-allow-plaintext", on: true, what: "Holdfast's own: serve gossip, RPC and HTTP without TLS on addresses that other hosts reach", set: func(r *reader, v string) (err error) {
			r.settings.allowPlaintext, err = strconv.ParseBool(v)
			return err
		}},
	}
}

// flag sets the key of a flag, as if the key were in a file after all others.
func (r *reader) flag(name, key string, v any) error {
	if err := errors.Join(r.take(key, v)...); err != nil {
		return fmt.Errorf("-%s: %w", name, err)
	}
	return nil
}
